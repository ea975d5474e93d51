import { fetchData, fetchJson, path, send } from "../../api/client";
import { readStored } from "../../api/editing";
import { useJson } from "../../api/hooks";
import { useSession, type Session } from "../../app/session";
import { serverNowMs } from "../../lib/clock";
import { parseDuration } from "../../lib/format";
import { equality, formatMatcher, formatMatchers, labelsTest, parseMatchers } from "./matchers";
import { REFRESH_MS, type Alert, type RuleGroup, type Silence } from "./types";

/** RFC 3339 has four digits for the year. */
const TIME_MAX = Date.UTC(9999, 11, 31);

/** With an ID, it replaces that silence. */
export type PostedSilence = Omit<Silence, "id" | "updatedAt" | "status"> & { id?: string };

export function useSilences(enabled = true) {
  const { base, may } = useSession();
  const options = { enabled: enabled && may("aps:ListAlertManagerSilences"), refreshMs: REFRESH_MS };
  return useJson<Silence[]>(`${base}/alertmanager/api/v2/silences`, options);
}

export const readSilence = (base: string, id: string) =>
  readStored(base + path`/alertmanager/api/v2/silence/${id}`, (response) => response.json() as Promise<Silence>);

export function writeSilence(base: string, silence: PostedSilence, headers: Record<string, string>): Promise<Response> {
  const { id, matchers, startsAt, endsAt, createdBy, comment, annotations } = silence;
  return send(`${base}/alertmanager/api/v2/silences`, {
    json: { id, matchers, startsAt, endsAt, createdBy, comment, annotations },
    headers,
  });
}

/** An end that follows from a duration moves with the time of the attempt. */
const END_TOLERANCE_MS = 60_000;

/** Makes a silence what is wanted now, in case an attempt without a response has stored it from an earlier form. */
export async function correctSilence(base: string, id: string, wanted: PostedSilence) {
  const { value: stored } = await readSilence(base, id);
  const startsAt = Date.parse(wanted.startsAt) < serverNowMs() && stored.status.state === "active" ? stored.startsAt : wanted.startsAt;
  const texts = ({ matchers, createdBy, comment }: PostedSilence, start: string) =>
    JSON.stringify([formatMatchers(matchers), createdBy, comment, Date.parse(start)]);
  const hasEnd = Math.abs(Date.parse(stored.endsAt) - Date.parse(wanted.endsAt)) < END_TOLERANCE_MS;
  if (!hasEnd || texts(stored, stored.startsAt) !== texts(wanted, startsAt)) await writeSilence(base, { ...wanted, id, startsAt }, {});
}

/** Returns the time that lies a duration such as `2h` after another, or undefined if the duration is invalid. */
export function after(timeMs: number, duration: string): string | undefined {
  const end = timeMs + 1000 * (parseDuration(duration.trim()) ?? NaN);
  return end <= TIME_MAX ? new Date(end).toISOString() : undefined;
}

export const DURATION_HINT = "Write a duration such as 30m, 2h or 1d.";

/** Moves the end that the user has seen, so a repetition does not move it again. It keeps what else has been changed since. */
export async function extendSilence(base: string, shown: Silence, duration: string) {
  const { value: current, etag } = await readSilence(base, shown.id);
  const endsAt = after(Date.parse(shown.endsAt), duration);
  if (!endsAt) throw new Error(DURATION_HINT);
  if (current.status.state === "expired") throw new Error("This silence has expired. Recreate it.");
  if (Date.parse(current.endsAt) < Date.parse(endsAt)) await writeSilence(base, { ...current, endsAt }, etag ? { "If-Match": etag } : {});
}

/** The labels of an alert also match the alerts that have more labels. Adds a matcher such as `shard=""` for each of those labels. */
export async function narrowed({ base, may }: Session, text: string): Promise<string> {
  const matchers = parseMatchers(text) ?? [];
  const params = { filter: matchers.map(formatMatcher), "rule_name[]": matchers.find(({ name }) => name === "alertname")?.value };
  const [sent, rules] = await Promise.all([
    may("aps:ListAlertManagerAlerts") ? fetchJson<Alert[]>(`${base}/alertmanager/api/v2/alerts`, { params }) : [],
    may("aps:ListRules") ? fetchData<{ groups: RuleGroup[] }>(`${base}/api/v1/rules`, { params }) : { groups: [] },
  ]);
  // Alertmanager's copy of an alert of a rule can have external labels, which must not be excluded.
  const isSent = sent.some(({ labels }) => Object.keys(labels).length === matchers.length);
  const alerts = [...(isSent ? sent : []), ...rules.groups.flatMap((group) => group.rules).flatMap((rule) => rule.alerts ?? [])];
  const names = new Set(
    alerts
      .map(({ labels }) => labels)
      .filter(labelsTest(matchers))
      .flatMap(Object.keys),
  );
  for (const { name } of matchers) names.delete(name);
  return formatMatchers([...matchers, ...[...names].sort().map((name) => equality(name, ""))]);
}

/** The API calls a scheduled silence pending, which means something else for alerts. */
export const silenceState = ({ status }: Silence) => (status.state === "pending" ? "scheduled" : status.state);
