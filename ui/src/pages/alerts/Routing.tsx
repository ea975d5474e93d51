import { Badge, Code, Group, Text } from "@mantine/core";
import { parse } from "yaml";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Chips } from "../../components/LabelList";
import { Empty, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import type { Labels } from "../../lib/format";
import { formatMatcher } from "./matchers";
import { TestReceivers } from "./TestReceivers";

const SETTINGS = ["group_by", "group_wait", "group_interval", "repeat_interval", "mute_time_intervals", "active_time_intervals"] as const;

interface Route extends Partial<Record<(typeof SETTINGS)[number], string | string[]>> {
  receiver?: string;
  matchers?: string[];
  match?: Labels;
  match_re?: Labels;
  continue?: boolean;
  routes?: (Route | null)[];
}

export default function Routing() {
  const { base, may } = useSession();
  const status = useJson<{ config: { original: string } }>(`${base}/alertmanager/api/v2/status`);
  return (
    <Loaded query={status}>
      {({ config }) => {
        const route = (parse(config.original, { version: "1.1", uniqueKeys: false }) as { route?: Route } | null)?.route;
        return (
          <>
            <Section
              title="Routing tree"
              note="An alert takes the first matching child of each route. Children inherit the settings they do not set."
            >
              {route ? <RouteNode route={route} inherited="" /> : <Empty>This workspace has no Alertmanager configuration.</Empty>}
            </Section>
            {may("aps:PutAlertManagerDefinition") && may("aps:ListAlertManagerReceivers") && <TestReceivers />}
            <Section title="Configuration" note="Secrets are hidden.">
              <Code block>{config.original}</Code>
            </Section>
          </>
        );
      }}
    </Loaded>
  );
}

function RouteNode({ route, inherited }: { route: Route; inherited: string }) {
  const pairs = (labels: Labels | undefined, isRegex: boolean) =>
    Object.entries(labels ?? {}).map(([name, value]) => formatMatcher({ name, value: String(value), isRegex }));
  const matchers = [...(route.matchers ?? []).map(String), ...pairs(route.match, false), ...pairs(route.match_re, true)];
  const receiver = String(route.receiver || inherited);
  return (
    <div>
      <Group gap="xs">
        <Chips texts={matchers.length > 0 ? matchers : ["all alerts"]} />→<Badge>{receiver}</Badge>
        {route.continue && <Badge color="gray">continues</Badge>}
      </Group>
      <Text size="xs" c="dimmed">
        {SETTINGS.flatMap((name) => (route[name] ? `${name}: ${[route[name]].flat().join(", ")}` : [])).join(" · ")}
      </Text>
      {route.routes && (
        <ul className="tree">
          {route.routes.map((child, index) => (
            <li key={index}>
              <RouteNode route={child ?? {}} inherited={receiver} />
            </li>
          ))}
        </ul>
      )}
    </div>
  );
}
