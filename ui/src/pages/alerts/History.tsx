import { Badge, Button, Group } from "@mantine/core";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { DataTable } from "../../components/DataTable";
import { LabelList } from "../../components/LabelList";
import { Loaded } from "../../components/Loaded";
import { formatTime } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";
import { MatcherFilter, useSearch } from "./Filters";
import { alertMatchers, formatMatcher } from "./matchers";
import { REFRESH_MS, stateColor, type HistoryEvent } from "./types";

export function History() {
  const { base } = useSession();
  const params = { filter: alertMatchers(useSearch("filter")).map(formatMatcher), nextToken: useParam("before") };
  const history = useJson<{ events: HistoryEvent[]; nextToken?: string }>(`${base}/alertmanager/api/v2/history`, {
    params,
    refreshMs: REFRESH_MS,
  });
  const before = history.data?.nextToken;
  return (
    <>
      <MatcherFilter param="filter" label="Filter by name or labels" />
      <Loaded query={history}>{({ events }) => <Events events={events} />}</Loaded>
      <Group>
        {params.nextToken && (
          <Button variant="default" onClick={() => setParams({ before: null })}>
            Newest
          </Button>
        )}
        {before && (
          <Button variant="default" onClick={() => setParams({ before })}>
            Older
          </Button>
        )}
      </Group>
    </>
  );
}

export function Events({ events }: { events: HistoryEvent[] }) {
  return (
    <DataTable
      rows={events}
      minWidth={760}
      empty="There are no events."
      columns={[
        { title: "Time", cell: ({ time }) => <span style={{ whiteSpace: "nowrap" }}>{formatTime(time)}</span> },
        { title: "Event", cell: ({ kind }) => <Badge color={stateColor(kind)}>{kind.replace("_", " ")}</Badge> },
        { title: "Alert or group", cell: (event) => !event.silenceID && <LabelList labels={event.labels ?? event.groupLabels ?? {}} /> },
        { title: "Receiver", cell: ({ receiver, integration }) => [receiver, integration].filter(Boolean).join(" / ") },
        { title: "Detail", cell: ({ detail, silenceID }) => <span className="user-text">{detail ?? silenceID}</span> },
      ]}
    />
  );
}
