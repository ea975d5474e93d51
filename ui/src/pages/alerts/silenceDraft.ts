import { formatTime, type Labels } from "../../lib/format";
import { formatMatchers, MATCHERS_HINT, parseMatchers } from "./matchers";
import { after, DURATION_HINT, type PostedSilence, type StoredSilence } from "./silence";

const FIELDS = ["matchers", "start", "duration", "end", "author", "comment"] as const;

/** The fields of the form. Times are local. An empty start means now, and a duration takes the place of the end. */
export interface Draft extends Record<(typeof FIELDS)[number], string> {
  annotations: Labels;
  /** The version that is being edited. */
  original?: StoredSilence;
}

/** Formats a time for an input of the type `datetime-local`. */
export const localTime = (time: string) => formatTime(time).slice(0, -3).replace(" ", "T");

export const newDraft = (fields: Partial<Draft>): Draft => ({
  matchers: "",
  start: "",
  duration: "2h",
  end: "",
  author: "",
  comment: "",
  annotations: {},
  ...fields,
});

export const draftOf = (original: StoredSilence): Draft => ({
  matchers: formatMatchers(original.matchers),
  start: localTime(original.startsAt),
  duration: "",
  end: localTime(original.endsAt),
  author: original.createdBy,
  comment: original.comment,
  annotations: original.annotations,
  original,
});

/** Applies the fields that a draft has changed to a newer version of its silence. */
export function rebase(draft: Draft, current: StoredSilence): Draft {
  const [before, merged] = [draftOf(draft.original ?? current), draftOf(current)];
  for (const field of FIELDS) if (draft[field] !== before[field]) merged[field] = draft[field];
  return merged;
}

/** The form has no seconds, and a local time can be ambiguous. A time that is not changed therefore keeps its stored value. */
function timeOf(text: string, stored?: string): string | undefined {
  if (stored && text === localTime(stored)) return stored;
  return Number.isNaN(Date.parse(text)) ? undefined : new Date(text).toISOString();
}

/** Returns the start and end, where they are valid. A duration counts from the start, or from now if that is later. */
export function timesOf({ start, duration, end, original }: Draft) {
  // The node moves a start in the past to its own time. The browser's time could be ahead and delay the silence.
  const startsAt = start ? timeOf(start, original?.startsAt) : new Date(0).toISOString();
  const from = Math.max(Date.now(), Date.parse(startsAt ?? ""));
  return { startsAt, from, endsAt: duration ? after(from, duration) : timeOf(end, original?.endsAt) };
}

/** Throws an error that names the first invalid field. */
export function silenceOf(draft: Draft): PostedSilence {
  const [matchers, { startsAt, from, endsAt }] = [parseMatchers(draft.matchers), timesOf(draft)];
  if (!matchers) throw new Error(MATCHERS_HINT);
  if (!startsAt) throw new Error("The start is not a valid time.");
  if (!endsAt) throw new Error(DURATION_HINT);
  if (Date.parse(endsAt) <= from) throw new Error("The end must be in the future and after the start.");
  if (!draft.author.trim() || !draft.comment.trim()) throw new Error("A silence needs an author and a comment.");
  return { matchers, startsAt, endsAt, createdBy: draft.author.trim(), comment: draft.comment.trim(), annotations: draft.annotations };
}
