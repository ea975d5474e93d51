import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import type { Labels } from "../../lib/format";
import { isWebUrl } from "../../lib/url";
import { labelOf } from "./matchers";
import { REFRESH_MS, type Alert, type Rule, type RuleAlert, type RuleGroup, type Silence } from "./types";

/** The most urgent state is first. */
export const ALERT_STATES = ["firing", "pending", "silenced", "inhibited", "muted"];

/** An alert of Alertmanager or of a rule, as the lists show it. */
export interface Instance {
  key: string;
  labels: Labels;
  annotations: Labels;
  state: string;
  startsAt: string;
  /** The expression of its graph. */
  query?: string;
  /** The address of an alert that comes from outside the workspace. */
  source?: string;
  value?: number;
  /** When a pending alert fires if its condition holds, in milliseconds. */
  firesAt?: number;
  silences: Silence[];
}

export function useRules() {
  const { base, may } = useSession();
  return useData<{ groups: RuleGroup[] }>(`${base}/api/v1/rules`, { enabled: may("aps:ListRules"), refreshMs: REFRESH_MS });
}

export function instanceOfRule({ query, duration = 0 }: Rule, { labels, annotations, state, activeAt, value }: RuleAlert): Instance {
  return {
    key: JSON.stringify(labels),
    labels,
    annotations,
    state,
    startsAt: activeAt,
    query,
    value: Number(value.replace("Inf", "Infinity")),
    firesAt: state === "pending" ? Date.parse(activeAt) + duration * 1000 : undefined,
    silences: [],
  };
}

function stateOf({ status }: Alert): string {
  if (status.state !== "suppressed") return "firing";
  return status.silencedBy.length > 0 ? "silenced" : status.inhibitedBy.length > 0 ? "inhibited" : "muted";
}

/** Returns a function that converts the alerts of Alertmanager. */
export function alertConverter(rules: Rule[], silences: Silence[]): (alert: Alert) => Instance {
  const ownQueries = new Set(rules.map(({ query }) => query));
  const silencesById = new Map(silences.map((silence) => [silence.id, silence]));
  /** A long expression is not in the address. The rule has it, if the name is unambiguous. */
  const queryByName = new Map<string, string | undefined>();
  for (const { name, query, state } of rules) if (state === "firing") queryByName.set(name, queryByName.has(name) ? undefined : query);
  return (alert) => {
    const { fingerprint, labels, annotations, startsAt, generatorURL = "", status } = alert;
    const linked = new URLSearchParams(/\?([^#]*)/.exec(generatorURL)?.[1]).get("g0.expr");
    return {
      key: fingerprint,
      labels,
      annotations,
      state: stateOf(alert),
      startsAt,
      query: linked || queryByName.get(labelOf(labels, "alertname")),
      source: isWebUrl(generatorURL) && !ownQueries.has(linked ?? "") ? generatorURL : undefined,
      silences: status.silencedBy.flatMap((id) => silencesById.get(id) ?? []),
    };
  };
}

/** Counts the alerts in each state. An alert that is in several groups counts once. */
export const countStates = (instances: Instance[], states = ALERT_STATES): [string, number][] =>
  states.map((state) => [state, new Set(instances.filter((instance) => instance.state === state).map(({ key }) => key)).size]);

/** Returns the pairs that all sets have. */
export const common = ([first = {}, ...others]: Labels[]): Labels =>
  Object.fromEntries(Object.entries(first).filter(([name, value]) => others.every((labels) => labels[name] === value)));

export const without = (labels: Labels, omitted: Labels): Labels =>
  Object.fromEntries(Object.entries(labels).filter(([name]) => !Object.hasOwn(omitted, name)));
