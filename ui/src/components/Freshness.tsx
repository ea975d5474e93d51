import { Alert, Button, Stack, Text } from "@mantine/core";
import { useQueryClient, type Query, type UseQueryResult } from "@tanstack/react-query";
import { useEffect, useState, type ReactNode } from "react";
import { ApiError } from "../api/client";
import { browserNowMs, toServerMs } from "../lib/clock";
import { formatTime } from "../lib/format";
import { Loaded } from "./Loaded";

const OVERDUE_SECONDS = 10;
const RETRY_MS = 5000;

/** Whether a read has failed for lack of an answer, and should be tried again. */
const isRetryDue = ({ state: { error, errorUpdatedAt, fetchStatus } }: Query) =>
  error instanceof ApiError &&
  (error.status === 0 || error.isTemporary) &&
  fetchStatus === "idle" &&
  browserNowMs() > errorUpdatedAt + RETRY_MS;

/** Returns the oldest read on the page whose refresh has failed or is overdue. `waits` counts the seconds of each refresh. */
function findOutdated(reads: Query[], waits: Map<string, number>): Query | undefined {
  const before = new Map(waits);
  waits.clear();
  const isOutdated = ({ queryHash, state, meta, options }: Query) => {
    const id = `${queryHash} ${state.dataUpdatedAt}`;
    const isPolled = "refetchInterval" in options && options.refetchInterval && !meta?.mayBeSlow;
    if (isPolled && state.fetchStatus === "fetching") waits.set(id, (before.get(id) ?? 0) + 1);
    return state.error !== null || (waits.get(id) ?? 0) > OVERDUE_SECONDS;
  };
  const shown = reads.filter(({ state }) => state.data !== undefined);
  return shown.filter(isOutdated).sort((a, b) => a.state.dataUpdatedAt - b.state.dataUpdatedAt)[0];
}

/** Says when a page no longer shows the present, and takes its colors away. Every page polls, so this also notices a node that hangs. */
export function Freshness({ children }: { children: ReactNode }) {
  const client = useQueryClient();
  const [notice, setNotice] = useState<string>();
  useEffect(() => {
    const waits = new Map<string, number>();
    const timer = setInterval(() => {
      void client.refetchQueries({ type: "active", predicate: isRetryDue });
      const state = findOutdated(client.getQueryCache().findAll({ type: "active" }), waits)?.state;
      const cause = state?.error ? "Reading it again has failed." : "The node is not answering.";
      setNotice(state && `Some of it is from ${formatTime(toServerMs(state.dataUpdatedAt))}. ${cause}`);
    }, 1000);
    return () => clearInterval(timer);
  }, [client]);
  return (
    <>
      {notice && (
        <Alert role="status" variant="filled" color="orange" py="xs" className="sticky-notice">
          <b>This page is out of date.</b> {notice}
        </Alert>
      )}
      <Stack className={notice && "outdated"}>{children}</Stack>
    </>
  );
}

/** As `Loaded`, for what is read again only on request. */
export function Snapshot<T>({ query, children }: { query: UseQueryResult<T>; children: (data: T) => ReactNode }) {
  return (
    <>
      {query.data !== undefined && (
        <Text component="div" size="xs" c="dimmed">
          As of {formatTime(toServerMs(query.dataUpdatedAt))}{" "}
          <Button size="compact-xs" variant="subtle" loading={query.isFetching} onClick={() => void query.refetch()}>
            Refresh
          </Button>
        </Text>
      )}
      <Loaded query={query}>{children}</Loaded>
    </>
  );
}
