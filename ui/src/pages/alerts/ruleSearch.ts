import type { Labels } from "../../lib/format";
import { sortByUrgency } from "./grouping";
import { instanceOfRule, type Instance } from "./instances";
import { hasWords, labelOf, labelsTest, type Search } from "./matchers";
import type { Alert, Rule, RuleGroup } from "./types";

/** The most urgent state is first. */
export const RULE_STATES = ["failing", "firing", "pending", "inactive", "recording"];

export interface ShownRule extends Rule {
  key: string;
  /** A rule can fail, fire and be pending at once. */
  states: string[];
  /** The alerts that the filters select. */
  instances: Instance[];
}

export interface ShownRuleGroup extends RuleGroup {
  key: string;
  title: string;
  rules: ShownRule[];
}

/** Returns a test of whether Alertmanager has an alert of a rule. Its copy can also have the workspace's external labels. */
export function containedIn(alerts: Alert[]): (labels: Labels) => boolean {
  const indexes = new Map<string, Set<string>>();
  return (labels) => {
    const names = Object.keys(labels);
    const values = (set: Labels) => JSON.stringify(names.map((name) => labelOf(set, name)));
    const index = indexes.get(JSON.stringify(names)) ?? new Set(alerts.map((alert) => values(alert.labels)));
    indexes.set(JSON.stringify(names), index);
    return index.has(values(labels));
  };
}

function statesOf({ health, state = "recording" }: Rule, instances: Instance[]): string[] {
  const active = ["firing", "pending"].filter((wanted) => instances.some((instance) => instance.state === wanted));
  const states = health === "err" ? ["failing", ...active] : active;
  return states.length > 0 ? states : [state];
}

/**
 * Selects the rules whose names have the words, and which match by their own labels or by those of an alert. With `isRouted`, a rule
 * needs an alert that passes this test.
 */
export function searchRules(groups: RuleGroup[], { words, matchers }: Search, isRouted?: (labels: Labels) => boolean): ShownRuleGroup[] {
  const matches = labelsTest(matchers);
  return groups.map((group) => {
    const key = JSON.stringify([group.file, group.name]);
    const rules = group.rules.flatMap((rule, index) => {
      if (!hasWords(words, [group.file, group.name, rule.name, rule.state ?? "", rule.health])) return [];
      const alerts = (rule.alerts ?? []).filter(({ labels }) => matches(labels) && (isRouted?.(labels) ?? true));
      const ownLabels = { ...rule.labels, [rule.state ? "alertname" : "__name__"]: rule.name };
      if (alerts.length === 0 && (isRouted || !matches(ownLabels))) return [];
      const instances = sortByUrgency(alerts.map((alert) => instanceOfRule(rule, alert)));
      return { ...rule, key: `${key} ${index} ${rule.name}`, states: statesOf(rule, instances), instances };
    });
    return { ...group, key, title: `${group.file} / ${group.name}`, rules };
  });
}

export const countRules = (rules: ShownRule[], states = RULE_STATES): [string, number][] =>
  states.map((state) => [state, rules.filter((rule) => rule.states.includes(state)).length]);

/** Keeps the rules in a state, if one is given. Failing rules and their groups are first, and then those with alerts. */
export function arrange(groups: ShownRuleGroup[], state: string): ShownRuleGroup[] {
  const urgent = RULE_STATES.slice(0, 3);
  const rank = (rule?: ShownRule) => [...urgent, rule?.states[0]].indexOf(rule?.states[0]);
  const narrow = (rule: ShownRule) =>
    state === "firing" || state === "pending" ? { ...rule, instances: rule.instances.filter((one) => one.state === state) } : rule;
  const select = (rules: ShownRule[]) => rules.filter(({ states }) => !state || states.includes(state)).map(narrow);
  return groups
    .map((group) => ({ ...group, rules: select(group.rules).sort((a, b) => rank(a) - rank(b)) }))
    .filter(({ rules }) => rules.length > 0)
    .sort((a, b) => rank(a.rules[0]) - rank(b.rules[0]));
}
