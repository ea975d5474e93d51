import type { Labels } from "../../lib/format";

export const REFRESH_MS = 10_000;

export const HEALTH_COLORS = { down: "red", unknown: "gray", up: "green" };

export interface DroppedTarget {
  scrapePool: string;
  discoveredLabels: Labels;
}

export interface Target extends DroppedTarget {
  labels: Labels;
  scrapeUrl: string;
  health: keyof typeof HEALTH_COLORS;
  lastScrape: string;
  lastScrapeDuration: number;
  lastError: string;
  lastWriteError: string;
  scrapeInterval: string;
  node: string;
}

export interface Pool {
  name: string;
  up: number;
  down: number;
  unknown: number;
  writeErrors: number;
  dropped: number;
  matchingActive: number;
  matchingDropped: number;
}

export interface Targets {
  activeTargets: Target[];
  droppedTargets: DroppedTarget[];
  pools?: Pool[];
  problems?: { subject: string; message: string }[];
  missingNodes?: string[];
}

export interface Filter {
  search: string;
  /** A health, `dropped`, or empty for all active targets. */
  show: string;
}

export const filterParams = ({ search, show }: Filter) => ({ search, health: show === "dropped" ? "" : show });

export const matching = (pool: Pool, { show }: Filter) => (show === "dropped" ? pool.matchingDropped : pool.matchingActive);
