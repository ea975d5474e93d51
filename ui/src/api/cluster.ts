import { useData } from "./hooks";

export interface Node {
  id: number;
  name: string;
  zone: string;
  state: string;
  impairment: string | null;
  httpAddress: string;
  freeBytes: number | null;
  isShortOfRoom: boolean;
  replicas: number;
}

export interface Shard {
  id: number;
  workspace: string;
  leader: number | null;
  series: number | null;
  samplesPerSecond: number | null;
  replicas: { store: number; role: string; is_lost: boolean }[];
}

export interface WorkspaceShards {
  id: string;
  shards: number;
  generations: { from_ms: number; shards: number[] }[];
}

export const CLUSTER_REFRESH_MS = 3000;

export const useNodes = (enabled = true) => useData<Node[]>("cluster/nodes", { enabled, refreshMs: CLUSTER_REFRESH_MS });

export const useWorkspaceShards = () => useData<WorkspaceShards[]>("cluster/workspaces", { refreshMs: CLUSTER_REFRESH_MS });
