import { Group, SimpleGrid, Text } from "@mantine/core";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Snapshot } from "../../components/Freshness";
import { Link } from "../../components/Link";
import { Stat } from "../../components/Section";
import { formatCount, formatSeries } from "../../lib/format";
import { pageHref, useParam } from "../../lib/url";
import { DrillDown } from "./DrillDown";
import { LinkedDropRule } from "./DropRule";
import { IngestRules } from "./IngestRules";
import { dropLabel, dropSeries } from "./rules";
import { TopList, TOP_LIMIT, type Entry } from "./TopList";

interface TsdbStatus {
  headStats: { numSeries: number; numLabelPairs: number };
  seriesCountByMetricName: Entry[];
  labelValueCountByLabelName: Entry[];
  seriesCountByLabelValuePair: Entry[];
}

const splitPair = (pair: string) => [pair.slice(0, pair.indexOf("=")), pair.slice(pair.indexOf("=") + 1)] as const;

export default function CardinalityPage() {
  const [selector, label] = [useParam("selector"), useParam("label")];
  return (
    <>
      {selector || label ? (
        <>
          <Group gap="xs">
            <Link href={pageHref("cardinality")}>All series</Link>/<span className="mono">{selector || label}</span>
          </Group>
          <DrillDown selector={selector} label={label} />
        </>
      ) : (
        <Overview />
      )}
      <IngestRules />
      <LinkedDropRule />
    </>
  );
}

function Overview() {
  const { base } = useSession();
  const status = useData<TsdbStatus>(`${base}/api/v1/status/tsdb`, { params: { limit: TOP_LIMIT }, refreshMs: false });
  return (
    <Snapshot query={status}>
      {({ headStats, seriesCountByMetricName, labelValueCountByLabelName, seriesCountByLabelValuePair }) => (
        <>
          <SimpleGrid cols={2}>
            <Stat label="Series in memory" value={formatCount(headStats.numSeries)} />
            <Stat label="Label pairs" value={formatCount(headStats.numLabelPairs)} />
          </SimpleGrid>
          <Text size="sm">
            <Link href={pageHref("cost")}>See which metrics are read, and how much disk space they take</Link>
          </Text>
          <SimpleGrid cols={{ base: 1, md: 2 }}>
            <TopList
              title="Metrics"
              unit="Series"
              entries={seriesCountByMetricName}
              target={(name) => ({ selector: formatSeries({ __name__: name }) })}
              rule={(name) => dropSeries({ __name__: name })}
            />
            <TopList title="Labels" unit="Values" entries={labelValueCountByLabelName} target={(label) => ({ label })} rule={dropLabel} />
          </SimpleGrid>
          <TopList
            title="Label pairs"
            unit="Series"
            entries={seriesCountByLabelValuePair}
            target={(pair) => ({ selector: formatSeries(Object.fromEntries([splitPair(pair)])) })}
            rule={(pair) => dropSeries(Object.fromEntries([splitPair(pair)]))}
          />
        </>
      )}
    </Snapshot>
  );
}
