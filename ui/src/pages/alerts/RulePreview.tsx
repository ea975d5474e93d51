import { Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { rangeOf, runRange, type Series } from "../../api/prometheus";
import { useSession } from "../../app/session";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Graph } from "../../graph/Graph";
import { formatDuration, parseDuration, plural } from "../../lib/format";
import { resolveRecorded, type CheckedRule } from "./recorded";

const SERIES_MAX = 200;

/** Counts the unbroken runs of samples that last at least `duration`. */
function countFirings({ values = [] }: Series, step: number, duration: number): number {
  let [count, since, previous, isFiring] = [0, 0, -Infinity, false];
  for (const [time] of values) {
    if (time - previous > step * 1.5) [since, isFiring] = [time, false];
    if (!isFiring && time - since >= duration) [count, isFiring] = [count + 1, true];
    previous = time;
  }
  return count;
}

export function RulePreview({ rule, group, range: rangeText }: { rule: CheckedRule; group: CheckedRule[]; range: string }) {
  const { workspace } = useSession();
  const { query, unresolved } = resolveRecorded(rule, group);
  const preview = useQuery({
    queryKey: ["rule preview", workspace, query, rangeText],
    gcTime: 0,
    queryFn: async ({ signal }) => {
      const seconds = parseDuration(rangeText) ?? 3600;
      const range = rangeOf(seconds, undefined, Math.max(15, Math.ceil(seconds / 1440)));
      return { range, ...(await runRange(workspace, query, range, SERIES_MAX, signal)) };
    },
  });
  return (
    <Section title={rule.name}>
      <Loaded query={preview}>
        {({ series, range, isCut }) => {
          const firings = series.reduce((sum, one) => sum + countFirings(one, range.step, rule.duration), 0);
          return (
            <>
              <Text size="sm">
                The expression returned {isCut && "more than "}
                {series.length} series.{" "}
                {unresolved.length > 0
                  ? `It reads the stored samples of ${unresolved.join(", ")}, which this group records. Until the group has run, they are missing or differ.`
                  : rule.type === "alerting" &&
                    `Evaluated every ${formatDuration(range.step)}, it would have fired ${isCut ? "at least " : ""}${plural(firings, "time")}.`}
              </Text>
              {series.length > 0 && <Graph series={series} range={range} height={200} />}
            </>
          );
        }}
      </Loaded>
    </Section>
  );
}
