import type { Labels } from "../../lib/format";

export const REFRESH_MS = 10_000;

export interface Alert {
  fingerprint: string;
  labels: Labels;
  annotations: Labels;
  startsAt: string;
  generatorURL?: string;
  status: { state: string; silencedBy: string[]; inhibitedBy: string[] };
}

export interface AlertGroup {
  labels: Labels;
  receiver: { name: string };
  alerts: Alert[];
}

/** A pending or firing alert, as its rule has it. */
export interface RuleAlert {
  labels: Labels;
  annotations: Labels;
  state: string;
  activeAt: string;
  value: string;
}

export interface Rule {
  name: string;
  query: string;
  labels: Labels;
  /** A recording rule has no state, duration or alerts. */
  state?: string;
  duration?: number;
  alerts?: RuleAlert[];
  health: string;
  lastError?: string;
  /** Why the last evaluation was skipped. */
  skipped?: string;
  /** What the rule waits for after an outage, with all or some of its alerts. */
  waiting?: string;
  evaluationTime: number;
  samplesRead: number;
}

export interface RuleGroup {
  name: string;
  file: string;
  /** What keeps the namespace equal to a file or an object, and overwrites other changes. */
  origin?: string;
  /** What the rule that is furthest behind waits for after an outage. */
  waiting?: string;
  interval: number;
  evaluationTime: number;
  rules: Rule[];
}

export interface Silence {
  id: string;
  matchers: Matcher[];
  startsAt: string;
  endsAt: string;
  updatedAt: string;
  createdBy: string;
  comment: string;
  annotations: Labels;
  status: { state: string };
}

export interface Matcher {
  name: string;
  value: string;
  isRegex: boolean;
  isEqual?: boolean;
}

export interface HistoryEvent {
  time: string;
  kind: string;
  labels?: Labels;
  groupLabels?: Labels;
  receiver?: string;
  integration?: string;
  silenceID?: string;
  detail?: string;
}

const COLORS: Record<string, string[]> = {
  red: ["firing", "err", "failing", "failed", "dropped"],
  orange: ["pending", "retrying"],
  blue: ["scheduled"],
  green: ["ok", "resolved", "delivered", "active"],
};

export const stateColor = (state: string) => Object.keys(COLORS).find((color) => COLORS[color]?.includes(state)) ?? "gray";

/** Any other origin is the owner that `flotilla ctl apply` was given. */
export const originName = (origin: string) => (["prometheus.yml", "PrometheusRule"].includes(origin) ? origin : `ctl apply (${origin})`);
