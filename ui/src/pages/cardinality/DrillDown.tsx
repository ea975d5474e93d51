import { SimpleGrid, Stack } from "@mantine/core";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Snapshot } from "../../components/Freshness";
import { Empty } from "../../components/Loaded";
import { formatPairs } from "../../lib/format";
import { TopList, TOP_LIMIT } from "./TopList";

interface Names {
  cardinality: { label_name: string; label_values_count: number }[];
}

interface Values {
  labels: { cardinality: { label_value: string; series_count: number }[] }[];
}

function narrow(selector: string, label: string, value: string): string {
  const pair = formatPairs({ [label]: value }).join();
  return selector.endsWith("}") ? `${selector.slice(0, -1)}, ${pair}}` : `${selector}{${pair}}`;
}

/** The labels of the selected series, and the values of one of these labels. */
export function DrillDown({ selector, label }: { selector: string; label: string }) {
  const { base } = useSession();
  const params = { selector, limit: TOP_LIMIT };
  const names = useJson<Names>(`${base}/api/v1/cardinality/label_names`, { params, refreshMs: false });
  const values = useJson<Values>(`${base}/api/v1/cardinality/label_values`, {
    params: { ...params, "label_names[]": label },
    enabled: label !== "",
    refreshMs: false,
  });
  return (
    <SimpleGrid cols={{ base: 1, md: 2 }}>
      <Stack gap={4}>
        <Snapshot query={names}>
          {({ cardinality }) => (
            <TopList
              title="Labels"
              unit="Values"
              entries={cardinality.map((entry) => ({ name: entry.label_name, value: entry.label_values_count }))}
              target={(name) => ({ selector, label: name })}
            />
          )}
        </Snapshot>
      </Stack>
      {label ? (
        <Stack gap={4}>
          <Snapshot query={values}>
            {({ labels }) => (
              <TopList
                title={`Values of ${label}`}
                unit="Series"
                entries={labels[0]?.cardinality.map((entry) => ({ name: entry.label_value, value: entry.series_count })) ?? []}
                target={(value) => ({
                  selector: label === "__name__" && /^[^{]/.test(selector) ? selector : narrow(selector, label, value),
                })}
              />
            )}
          </Snapshot>
        </Stack>
      ) : (
        <Empty>Choose a label to see its values.</Empty>
      )}
    </SimpleGrid>
  );
}
