import { Alert, Stack, Text } from "@mantine/core";
import type { ReactNode } from "react";
import { useClusterHealth, useWorkspaceHealth, type Health, type Problem } from "../api/health";
import { useJson } from "../api/hooks";
import { useSession } from "../app/session";
import { plural } from "../lib/format";
import { pageHref } from "../lib/url";
import { REFRESH_MS, type HistoryEvent } from "../pages/alerts/types";
import { Link } from "./Link";
import { Loaded } from "./Loaded";

const COLORS = { healthy: "green", degraded: "orange", down: "red" };
const REDUNDANCY = { full: "full redundancy", reduced: "reduced redundancy", none: "no redundancy" };

/** The last error of this workspace's receivers. The verdict does not have it, because it needs another permission. */
function LastFailure() {
  const { base, may } = useSession();
  const isFailing = useWorkspaceHealth()?.problems.some(({ kind }) => kind === "notifications_failing") ?? false;
  const event = useJson<{ events: HistoryEvent[] }>(`${base}/alertmanager/api/v2/history`, {
    params: { kind: ["failed", "retrying"], limit: 1 },
    enabled: isFailing && may("aps:ListAlertManagerAlerts"),
    refreshMs: REFRESH_MS,
  }).data?.events[0];
  if (!isFailing || !event) return null;
  return (
    <Text size="sm" pl="md">
      Last failure in this workspace: {event.receiver} / {event.integration}: {event.detail}.{" "}
      <Link href={pageHref("alerts", { tab: "history" })}>History</Link>
    </Text>
  );
}

function ProblemLine({ kind, summary, impact, runbook }: Problem) {
  return (
    <div>
      <Text size="sm">
        {summary} <b>{impact}</b> <Link href={pageHref("runbooks", { section: runbook.split("#")[1] ?? "" })}>Runbook</Link>
      </Text>
      {kind === "notifications_failing" && <LastFailure />}
    </div>
  );
}

function Verdict({ health: { verdict, problems }, children }: { health: Health; children: ReactNode }) {
  return (
    <Alert role="status" color={COLORS[verdict]} style={{ overflowWrap: "anywhere" }}>
      <Stack gap={4}>
        <Text size="sm" fw={700}>
          {children}
        </Text>
        {problems.map((problem) => (
          <ProblemLine key={problem.summary} {...problem} />
        ))}
      </Stack>
    </Alert>
  );
}

export function ClusterVerdict() {
  const status = useClusterHealth();
  return (
    // An old verdict must not outlive the node that gave it.
    <Loaded query={{ ...status, data: status.error ? undefined : status.data }}>
      {(health) => (
        <Verdict health={health}>
          The cluster is {health.verdict}
          {health.verdict === "healthy" && `: ${plural(health.nodes, "node")} with ${REDUNDANCY[health.redundancy]}`}.
        </Verdict>
      )}
    </Loaded>
  );
}

export function WorkspaceVerdict({ health }: { health?: Health }) {
  return health && health.verdict !== "healthy" && <Verdict health={health}>This workspace is {health.verdict}.</Verdict>;
}
