import { serverNowMs } from "../../lib/clock";
import { formatTime } from "../../lib/format";
import { formatMatchers, MATCHERS_HINT, parseMatchers } from "./matchers";
import { after, DURATION_HINT, silenceState, type PostedSilence } from "./silence";
import type { Silence } from "./types";

/** The fields of the form. Times are local. An empty start means now, and the end is a time or a duration. */
export type Fields = Record<"matchers" | "start" | "end" | "author" | "comment", string>;

export interface Draft {
  fields: Fields;
  /** The silence that is edited or recreated. */
  source?: Silence;
}

/** Formats a time for an input of the type `datetime-local`. */
export const localTime = (time: string) => formatTime(time).slice(0, -3).replace(" ", "T");

export const NEW_TIMES = { start: "", end: "2h" };

export const isTime = (text: string) => /^\d{4,}-/.test(text);

export const fieldsOf = ({ matchers, startsAt, endsAt, createdBy, comment }: Silence): Fields => ({
  matchers: formatMatchers(matchers),
  start: localTime(startsAt),
  end: localTime(endsAt),
  author: createdBy,
  comment,
});

export function printDraft({ fields, source }: Draft): string {
  const shown = { state: source && silenceState(source), ...fields };
  return Object.entries(shown)
    .flatMap(([name, value]) => (value ? `${name}: ${value}` : []))
    .join("\n");
}

/** The form has no seconds, and a local time can be ambiguous. A time that is not changed therefore keeps its stored value. */
function timeOf(text: string, stored?: string): string | undefined {
  if (stored && text === localTime(stored)) return stored;
  return Number.isNaN(Date.parse(text)) ? undefined : new Date(text).toISOString();
}

/** Returns the start and end, where they are valid. A duration counts from the start, or from now if that is later. */
export function timesOf({ fields: { start, end }, source }: Draft) {
  // The node moves a start in the past to its own time. The browser's time could be ahead and delay the silence.
  const startsAt = start ? timeOf(start, source?.startsAt) : new Date(0).toISOString();
  const from = Math.max(serverNowMs(), Date.parse(startsAt ?? ""));
  return { startsAt, from, endsAt: isTime(end) ? timeOf(end, source?.endsAt) : after(from, end) };
}

/** Throws an error that names the first invalid field. */
export function silenceOf(draft: Draft): PostedSilence {
  const [matchers, createdBy, comment] = [parseMatchers(draft.fields.matchers), draft.fields.author.trim(), draft.fields.comment.trim()];
  const { startsAt, from, endsAt } = timesOf(draft);
  if (!matchers) throw new Error(MATCHERS_HINT);
  if (!startsAt) throw new Error("The start is not a valid time.");
  if (!endsAt) throw new Error(DURATION_HINT);
  if (Date.parse(endsAt) <= from) throw new Error("The end must be in the future and after the start.");
  if (!createdBy || !comment) throw new Error("A silence needs an author and a comment.");
  return { matchers, startsAt, endsAt, createdBy, comment, annotations: draft.source?.annotations ?? {} };
}
