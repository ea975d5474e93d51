import { isConflict, send } from "../../api/client";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { attempt } from "../../lib/attempt";
import type { Labels } from "../../lib/format";

export interface RelabelRule {
  action: string;
  regex: string;
  source_labels?: string[];
  replacement?: string;
}

export const isFromCostPlan = (rule: RelabelRule) => rule.replacement === "flotilla:cost-plan";

export interface IngestRuleSet {
  write_relabel_configs: RelabelRule[];
}

const literal = (text: string) => text.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&");

export const dropSeries = (labels: Labels): RelabelRule => ({
  action: "drop",
  source_labels: Object.keys(labels),
  regex: Object.values(labels).map(literal).join(";"),
});

/** Drops the series of a metric or job that have the label which grew. Its other series stay. */
export function dropGrowth(metric: string, job: string, label: string): RelabelRule {
  const patterns = new Map<string, string>();
  if (metric) patterns.set("__name__", literal(metric));
  if (job) patterns.set("job", literal(job));
  if (label && !patterns.has(label)) patterns.set(label, ".+");
  return { action: "drop", source_labels: [...patterns.keys()], regex: [...patterns.values()].join(";") };
}

export const dropLabel = (name: string): RelabelRule | undefined =>
  name === "__name__" ? undefined : { action: "labeldrop", regex: literal(name) };

export function useIngestRules() {
  const { base, may } = useSession();
  return useData<IngestRuleSet>(`${base}/ingest-rules`, { enabled: may("aps:GetIngestRules") });
}

/** Whether one of the rules already does what `wanted` would: it is the same, or it matches the one text that `wanted` does. */
export function isCovered(wanted: RelabelRule, rules: RelabelRule[] = []): boolean {
  const text = wanted.regex.replace(/\\(.)/gs, "$1");
  const matches = (regex: string) => literal(text) === wanted.regex && attempt(() => new RegExp(`^(?:${regex})$`, "s").test(text)) === true;
  return rules.some(
    ({ action, source_labels = [], regex }) =>
      action === wanted.action &&
      source_labels.join() === (wanted.source_labels ?? []).join() &&
      (regex === wanted.regex || matches(regex)),
  );
}

const ATTEMPTS_MAX = 5;

/** Edits the newest version of the rules, and keeps their other settings. Starts again if somebody changes them meanwhile. */
export async function editRules(base: string, edit: (rules: RelabelRule[]) => RelabelRule[]) {
  for (let count = 1; ; count++) {
    const response = await send(`${base}/ingest-rules`);
    const { data } = (await response.json()) as { data: IngestRuleSet };
    // A proxy may remove the tag.
    const tag = response.headers.get("ETag");
    const json = { ...data, write_relabel_configs: edit(data.write_relabel_configs) };
    try {
      await send(`${base}/ingest-rules`, { method: "PUT", json, headers: tag === null ? {} : { "If-Match": tag } });
      return;
    } catch (error) {
      if (!isConflict(error) || count === ATTEMPTS_MAX) throw error;
    }
  }
}
