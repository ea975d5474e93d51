import { Badge, Group, Stack, Text } from "@mantine/core";
import { useSession } from "../../app/session";
import { LabelList } from "../../components/LabelList";
import { Link, TextOrLink } from "../../components/Link";
import { serverNowMs } from "../../lib/clock";
import { formatValue, type Labels } from "../../lib/format";
import { pageHref } from "../../lib/url";
import { Annotations, LinkedText } from "./Annotations";
import { usePaged } from "./GroupList";
import { common, without, type Instance } from "./instances";
import { equalities, matchersOf } from "./matchers";
import { Severity } from "./Severity";
import { SilenceButton } from "./SilenceDialog";
import { Relative } from "./time";
import { stateColor } from "./types";

const INSTANCES_SHOWN = 20;
const GRAPH_HOURS_MAX = 7 * 24;

type OnLabel = (name: string, value: string) => void;

/** Alerts, below the labels and annotations that all of them have. */
export function InstanceList({ instances, onLabel }: { instances: Instance[]; onLabel: OnLabel }) {
  const [shown, more] = usePaged(instances, INSTANCES_SHOWN);
  const several = instances.length > 1 ? instances : [];
  const [labels, annotations] = [common(several.map((one) => one.labels)), common(several.map((one) => one.annotations))];
  return (
    <>
      {Object.keys(labels).length > 0 && <LabelList labels={labels} onSelect={onLabel} />}
      <Annotations annotations={annotations} />
      <div className="rows">
        {shown.map((instance) => (
          <Row key={instance.key} instance={instance} shared={{ labels, annotations }} onLabel={onLabel} />
        ))}
      </div>
      {more}
    </>
  );
}

/** The graph begins well before the alert. */
function graphOf(query: string, startsAt: string): string {
  const hours = Math.ceil((1.5 * (serverNowMs() - Date.parse(startsAt))) / 3_600_000);
  return pageHref("query", { "g0.expr": query, "g0.tab": "graph", "g0.range_input": `${Math.max(1, Math.min(hours, GRAPH_HOURS_MAX))}h` });
}

function Row({ instance, shared, onLabel }: { instance: Instance; shared: { labels: Labels; annotations: Labels }; onLabel: OnLabel }) {
  const { may } = useSession();
  const { labels, annotations, state, startsAt, query, source, value, firesAt, silences } = instance;
  return (
    <article className="row">
      <Stack gap={4}>
        <Group gap={6}>
          <Badge color={stateColor(state)}>{state}</Badge>
          {!shared.labels.severity && <Severity labels={labels} />}
          <LabelList labels={without(labels, shared.labels)} onSelect={onLabel} />
          <Text size="xs" c="dimmed">
            started <Relative time={startsAt} />
            {firesAt !== undefined && <>, fires {firesAt > serverNowMs() ? <Relative time={firesAt} /> : "at the next evaluation"}</>}
            {value !== undefined && `, value ${formatValue(value)}`}
          </Text>
        </Group>
        <Annotations annotations={without(annotations, shared.annotations)} />
        {silences.map(({ id, createdBy, endsAt, comment }) => (
          <div key={id} className="annotation">
            <Link href={pageHref("alerts", { tab: "silences", search: id })}>Silenced by {createdBy}</Link>, ends <Relative time={endsAt} />
            : <LinkedText text={comment} />
          </div>
        ))}
      </Stack>
      <div className="row-actions">
        {source && <TextOrLink text={source} label="Source" />}
        {query && may("aps:QueryMetrics") && <Link href={graphOf(query, startsAt)}>Graph</Link>}
        {may("aps:ListAlertManagerAlerts") && <Link href={pageHref("alerts", { tab: "why", filter: matchersOf(labels) })}>Why?</Link>}
        <SilenceButton label="Silence" isExact matchers={equalities(labels)} />
      </div>
    </article>
  );
}
