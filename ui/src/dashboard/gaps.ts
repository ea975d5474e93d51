/** The API omits the steps at which a series has no sample. The viewer restores them as nulls. */
import { timesOf } from "../graph/lines";
import { timeField, type Cell, type Field, type Frame } from "./frames";
import { Unsupported, type FieldConfig } from "./schema";

export interface Timeline {
  timesMs: number[];
  values: Cell[];
}

/** Returns the number that a graph shows where there is no sample, or null. */
export function gapValueOf({ noValue, nullValueMode }: FieldConfig): number | null {
  if (String(noValue ?? "").trim() && Number.isFinite(Number(noValue))) return Number(noValue);
  return nullValueMode === "null as zero" ? 0 : null;
}

/** Returns a cell for each sample, and `gap` for each other past step of the field's query. NaN and infinity become null. */
export function withGaps(frame: Frame, { values, request }: Field, gap: number | null): Timeline {
  const times = timeField(frame)?.values;
  if (!times || new Set(times).size < times.length) throw new Unsupported("a graph of a table that has not exactly one row for each time");
  const steps = request && request.time === undefined ? timesOf(request.range).filter((time) => time <= (request.now ?? time)) : [];
  const cells = new Map<number, Cell>(steps.map((time) => [time * 1000, gap]));
  values.forEach((value, row) => {
    // A join also adds nulls at the steps of other queries, which are not gaps of this one.
    if (value !== null) cells.set(Number(times[row]), Number.isFinite(value) ? value : null);
    else if (!request) cells.set(Number(times[row]), gap);
  });
  const timesMs = [...cells.keys()].sort((a, b) => a - b);
  return { timesMs, values: timesMs.map((time) => cells.get(time) ?? null) };
}
