/** A rate needs two samples in its window. `$__rate_interval` is widened for a query whose series are too sparse for that. */
import { formatDuration, parseDuration } from "../lib/format";
import { interpolate, interpolateQuery, STRING_OR_COMMENT, withValues, type Scope } from "./interpolate";
import type { Period } from "./time";

/** The longest interval between samples that can be measured. It is PromQL's default lookback. */
export const SAMPLE_INTERVAL_MAX = 300;

const SUBQUERY_STEP_DEFAULT = 60;

const MARK = "\0";
const MODIFIERS = String.raw`((?:\s*(?:offset[\s+-]+[\w.]+|@\s*[\w.]+(?:\(\s*\))?))*)`;
const MARKED_SELECTOR = new RegExp(String.raw`((?<![\w:])[\w:]+\s*(?:\{[^{}]*\}\s*)?|\{[^{}]*\}\s*)\[\s*${MARK}\s*\]${MODIFIERS}`, "gi");
const MARKED_SUBQUERY = new RegExp(String.raw`\[\s*${MARK}\s*:\s*([\w.]*)\s*\]`, "g");

/** Returns the longest interval between the samples of a selector's series. It may return 0 if that is at most `expected`. */
export type MeasureInterval = (selector: string, period: Period, expected: number) => Promise<number>;

export function withRateInterval(scope: Scope, step: number, sampleInterval: number): Scope {
  const seconds = Math.max(step + sampleInterval, 4 * sampleInterval);
  return withValues(scope, { __rate_interval: formatDuration(seconds), __rate_interval_ms: seconds * 1000 });
}

const secondsOf = (duration = "") => parseDuration(duration) ?? (Number(duration) || 0);

/** Returns the period that a selector reads, given its `offset` and `@` modifiers. */
function modifiedPeriod(period: Period, modifiers: string): Period {
  const [, sign, duration] = /offset\s*([+-]?)\s*([\w.]+)/i.exec(modifiers) ?? [];
  const offset = (sign === "-" ? -1 : 1) * secondsOf(duration);
  const at = Number(/@\s*([\w.]+)/.exec(modifiers)?.[1]);
  const { start, end } = Number.isFinite(at) ? { start: at - SAMPLE_INTERVAL_MAX, end: at } : period;
  return { start: start - offset, end: end - offset };
}

/** Returns the selectors, and the steps of the subqueries, whose range is `$__rate_interval`. */
function rateInputs(expr: string, scope: Scope) {
  const query = interpolateQuery(expr, withValues(scope, { __rate_interval: MARK }));
  const masked = query.replace(new RegExp(STRING_OR_COMMENT, "g"), (text) => " ".repeat(text.length));
  return {
    selectors: [...masked.matchAll(MARKED_SELECTOR)].map((match) => ({
      selector: query.slice(match.index, match.index + (match[1]?.length ?? 0)),
      modifiers: match[2] ?? "",
    })),
    steps: [...masked.matchAll(MARKED_SUBQUERY)].map(([, step]) => secondsOf(step) || SUBQUERY_STEP_DEFAULT),
  };
}

/** Replaces the variables of a query. `scope` must have the time variables. */
export async function fitRateInterval(expr: string, scope: Scope, measure?: MeasureInterval): Promise<string> {
  const seconds = (reference: string) => Number(interpolate(reference, scope)) / 1000;
  const expected = seconds("$__rate_interval_ms") / 2;
  if (!measure) return interpolateQuery(expr, scope);
  const period = { start: seconds("$__from"), end: seconds("$__to") };
  const { selectors, steps } = rateInputs(expr, scope);
  const measurable = expected < SAMPLE_INTERVAL_MAX ? selectors : [];
  const intervals = measurable.map(({ selector, modifiers }) => measure(selector, modifiedPeriod(period, modifiers), expected));
  const longest = Math.max(...steps, ...(await Promise.all(intervals)));
  return interpolateQuery(expr, longest > expected ? withRateInterval(scope, seconds("$__interval_ms"), longest) : scope);
}
