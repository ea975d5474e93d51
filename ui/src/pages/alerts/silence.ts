import { path, send } from "../../api/client";
import { readStored } from "../../api/editing";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { parseDuration } from "../../lib/format";
import { REFRESH_MS, type Silence } from "./types";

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

/** Returns the time that lies a duration such as `2h` after another, or undefined if the duration is invalid. */
export function after(timeMs: number, duration: string): string | undefined {
  const end = timeMs + 1000 * (parseDuration(duration.trim()) ?? NaN);
  return end <= TIME_MAX ? new Date(end).toISOString() : undefined;
}

export const DURATION_HINT = "Write a duration such as 30m, 2h or 1d.";

/** Moves the current end of a silence, and keeps whatever else has been changed since the list was read. */
export async function extendSilence(base: string, id: string, duration: string): Promise<Response> {
  const { value: current, etag } = await readSilence(base, id);
  const endsAt = after(Date.parse(current.endsAt), duration);
  if (!endsAt) throw new Error(DURATION_HINT);
  if (current.status.state === "expired") throw new Error("This silence has expired. Recreate it.");
  return writeSilence(base, { ...current, endsAt }, etag ? { "If-Match": etag } : {});
}

/** The API calls a scheduled silence pending, which means something else for alerts. */
export const silenceState = ({ status }: Silence) => (status.state === "pending" ? "scheduled" : status.state);
