import { useQuery } from "@tanstack/react-query";
import { createContext } from "react";
import { useSession } from "../app/session";
import { fetchData } from "./client";
import { CLUSTER_REFRESH_MS } from "./cluster";

export interface Problem {
  kind: string;
  summary: string;
  /** What users cannot do now. */
  impact: string | null;
  /** The activities that fail, such as `query`. */
  cannot: string[];
  /** The number of workspaces in which they fail. */
  workspaceCount: number;
  /** The first of these workspaces. */
  workspaces: string[];
  runbook: string;
  series?: RefusedSeries;
}

/** The metric or job whose new series are refused, and its label with the most values. */
export interface RefusedSeries {
  metric: string | null;
  job: string | null;
  label: string;
}

/** The verdict of the node that serves the page. */
export interface Health {
  verdict: "healthy" | "degraded" | "down";
  problems: Problem[];
}

export interface ClusterHealth extends Health {
  nodes: number;
  redundancy: "full" | "reduced" | "none";
}

/** A node needs no other node for its verdict. Without a timeout, a node that hangs would keep its last verdict on the page. */
const TIMEOUT_MS = 20_000;

function useVerdict<T>(route: string, enabled: boolean) {
  return useQuery({
    queryKey: [route],
    queryFn: () => fetchData<T>(route, { signal: AbortSignal.timeout(TIMEOUT_MS) }),
    enabled,
    retry: false,
    refetchInterval: CLUSTER_REFRESH_MS,
  });
}

export const useClusterHealth = (enabled = true) => useVerdict<ClusterHealth>("cluster/status", enabled);

export function useWorkspaceHealth(): Health | undefined {
  const { base, may, workspace, workspaces } = useSession();
  return useVerdict<Health>(`${base}/api/v1/status/health`, may("aps:GetStatus") && workspaces.some(({ id }) => id === workspace)).data;
}

/** Returns the problem that makes requests wait for a leader, if there is one. */
export const outageOf = (health?: Health) => health?.problems.find(({ kind }) => ["no_quorum", "no_leader"].includes(kind));

export const OutageContext = createContext<Problem | undefined>(undefined);
