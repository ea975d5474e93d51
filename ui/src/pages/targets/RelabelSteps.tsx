import { Alert, Badge, Group, Paper, Stack, Text } from "@mantine/core";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Chips, LabelList } from "../../components/LabelList";
import { Empty, Loaded } from "../../components/Loaded";
import { formatPairs, type Labels } from "../../lib/format";
import type { DroppedTarget } from "./types";

interface Step {
  rule: Record<string, unknown>;
  output: Labels;
  keep: boolean;
}

const DEFAULTS: Record<string, unknown> = { separator: ";", regex: "(.*)", replacement: "$1" };

export function RelabelSteps({ target }: { target: DroppedTarget & { labels?: Labels } }) {
  const { base } = useSession();
  const { scrapePool, discoveredLabels, labels } = target;
  const params = { scrapePool, labels: JSON.stringify(discoveredLabels) };
  const answer = useJson<{ data: { steps: Step[] }; warnings?: string[] }>(`${base}/api/v1/targets/relabel_steps`, { params });
  return (
    <Stack gap="xs">
      <Text fw={600}>Discovered labels</Text>
      <LabelList labels={discoveredLabels} />
      <Loaded query={answer}>
        {({ data: { steps }, warnings }) => (
          <>
            {steps.length === 0 && !warnings && <Empty>This pool has no relabeling rules.</Empty>}
            {steps.map(
              (step, index) =>
                steps[index - 1]?.keep !== false && (
                  <StepView key={index} {...step} title={`Step ${index + 1}`} input={steps[index - 1]?.output ?? discoveredLabels} />
                ),
            )}
            {warnings && <Alert color="yellow">{warnings.join(" ")}</Alert>}
          </>
        )}
      </Loaded>
      {labels && (
        <>
          <Text fw={600}>Final labels</Text>
          <LabelList labels={labels} />
        </>
      )}
    </Stack>
  );
}

function StepView({ title, rule: { action, ...fields }, input, output, keep }: Step & { title: string; input: Labels }) {
  const [before, after] = [formatPairs(input), formatPairs(output)];
  const changes = [
    ...before.filter((pair) => !after.includes(pair)).map((pair) => ({ text: `− ${pair}`, color: "red" })),
    ...after.filter((pair) => !before.includes(pair)).map((pair) => ({ text: `+ ${pair}`, color: "green" })),
  ];
  const settings = Object.entries(fields).filter(([name, value]) => DEFAULTS[name] !== value);
  const sources = ((fields.source_labels ?? []) as string[]).map((name) => input[name] ?? "");
  return (
    <Paper component="section" aria-label={title} withBorder p="xs">
      <Stack gap={4}>
        <Group justify="space-between">
          <Text size="sm" fw={600}>
            {title}: {String(action)}
          </Text>
          {!keep && <Badge color="red">drops the target</Badge>}
          {keep && changes.length === 0 && <Badge color="gray">no change</Badge>}
        </Group>
        <Chips texts={settings.map(([name, value]) => `${name}: ${typeof value === "string" ? value : JSON.stringify(value)}`)} />
        {sources.length > 0 && (
          <Text size="xs" c="dimmed">
            Source value: <span className="mono">{JSON.stringify(sources.join(String(fields.separator)))}</span>
          </Text>
        )}
        {keep &&
          changes.map(({ text, color }) => (
            <div key={text} className="mono" style={{ padding: "1px 6px", background: `var(--mantine-color-${color}-light)` }}>
              {text}
            </div>
          ))}
      </Stack>
    </Paper>
  );
}
