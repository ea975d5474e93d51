import { Alert, Stack, Text } from "@mantine/core";
import type { ReactNode } from "react";
import { outageOf, useClusterHealth, type Health, type Problem } from "../api/health";
import { useAliases } from "../app/aliases";
import { useSession } from "../app/session";
import { plural } from "../lib/format";
import { pageHref } from "../lib/url";
import { FailingReceivers } from "../pages/alerts/FailingReceivers";
import { Link } from "./Link";
import { Loaded } from "./Loaded";

const COLORS = { healthy: "green", degraded: "orange", down: "red" };
const CAUSES = ["node_unreachable", "node_impaired", "replicas_unavailable"];
const REDUNDANCY = { full: "full redundancy", reduced: "reduced redundancy", none: "no redundancy" };

/** Puts causes before their effects, in the words of a banner. Scripts rely on the order and the texts of the API. */
function forBanner(problems: Problem[]): Problem[] {
  const reworded = problems.map((problem) => {
    const [, several, names] = /^This node cannot reach node(s?) (.+)\.$/.exec(problem.summary) ?? [];
    if (names) return { ...problem, summary: `${names} ${several ? "are" : "is"} unreachable.` };
    if (problem.kind !== "notifications_failing" || !problem.impact) return problem;
    // One failing receiver says nothing about the others.
    const impact = problem.impact.replace("cannot be notified", "may miss alerts");
    return { ...problem, summary: "Some notifications are not being delivered.", impact };
  });
  return reworded.sort((a, b) => Number(CAUSES.includes(b.kind)) - Number(CAUSES.includes(a.kind)));
}

/** Leads to a drop rule for the refused series, or else to the largest metrics of the workspace. */
function RefusalLink({ series, workspaces: [workspace] }: Problem) {
  if (!workspace) return null;
  if (!series) return <Link href={pageHref("cardinality", { workspace })}>Find the largest metrics</Link>;
  const params = { workspace, drop_metric: series.metric ?? "", drop_job: series.job ?? "", drop_label: series.label };
  return <Link href={pageHref("cardinality", params)}>Draft a drop rule</Link>;
}

function ProblemLine(problem: Problem) {
  const { kind, runbook } = problem;
  const withAliases = useAliases();
  const summary = withAliases(problem.summary);
  const impact = withAliases(problem.impact ?? "");
  return (
    <div>
      <Text size="sm">
        {summary} {kind === "notifications_failing" ? impact : <b>{impact}</b>}{" "}
        <Link href={pageHref("runbooks", { section: runbook.split("#")[1] ?? "" })}>Runbook</Link>
        {kind === "series_refused" && (
          <>
            {" · "}
            <RefusalLink {...problem} />
          </>
        )}
      </Text>
      {kind === "notifications_failing" && <FailingReceivers />}
    </div>
  );
}

function Verdict({ health: { verdict, problems }, children }: { health: Health; children: ReactNode }) {
  return (
    <Alert role="status" py="xs" color={COLORS[verdict]} style={{ overflowWrap: "anywhere" }}>
      <Stack gap={4}>
        <Text size="sm" fw={700}>
          {children}
        </Text>
        {forBanner(problems).map((problem) => (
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

/** Shows the cluster's verdict if a problem is the cluster's own. What fails only within other workspaces is left to their viewers. */
export function HomeVerdict({ health }: { health?: Health }) {
  const status = useClusterHealth();
  const cluster = status.error ? undefined : status.data;
  const own = health?.problems ?? [];
  if (!cluster || cluster.problems.length + own.length === 0) return <ClusterVerdict />;
  const shared = cluster.problems.filter(({ workspaceCount }) => workspaceCount === 0);
  if (shared.length > 0) return <Verdict health={{ ...cluster, problems: [...shared, ...own] }}>The cluster is {cluster.verdict}.</Verdict>;
  if (!health || own.length > 0) return <WorkspaceVerdict health={health} />;
  return (
    <Verdict health={{ verdict: "healthy", problems: [] }}>
      This workspace is healthy. The <Link href={pageHref("cluster")}>cluster page</Link> lists the problems of others.
    </Verdict>
  );
}

/** The verdict of a workspace names no nodes. Those who may read the cluster's also see the cause of an outage. */
export function WorkspaceVerdict({ health }: { health?: Health }) {
  const showsCauses = useSession().may("flotilla:ReadCluster") && !!outageOf(health);
  const cluster = useClusterHealth(showsCauses).data;
  if (!health || health.verdict === "healthy") return null;
  const causes = (showsCauses && cluster?.problems.filter(({ kind }) => CAUSES.includes(kind))) || [];
  return <Verdict health={{ ...health, problems: [...causes, ...health.problems] }}>This workspace is {health.verdict}.</Verdict>;
}

/** Explains why pages still show data while the verdict says that queries fail. */
export function StaleReadsBanner({ health }: { health?: Health }) {
  if (!health?.problems.some(({ kind, cannot }) => kind === "no_quorum" && cannot.includes("query"))) return null;
  return (
    <Alert role="note" py="xs" color="yellow">
      <b>You are seeing the data of the remaining nodes.</b> Newer samples may be missing. The warning of each query says up to when its
      result is complete.
    </Alert>
  );
}
