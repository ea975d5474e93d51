/** A rate needs two samples in its window. `$__rate_interval` is widened for a query whose series are too sparse for that. */
import { formatDuration } from "../lib/format";
import { interpolate, interpolateQuery, STRING_OR_COMMENT, withValues, type Scope } from "./interpolate";
import type { Period } from "./time";

/** The longest interval between samples that can be measured. It is PromQL's default lookback. */
export const SAMPLE_INTERVAL_MAX = 300;

const MARK = "\0";
const MARKED_SELECTOR = new RegExp(String.raw`((?<![\w:])[\w:]+\s*(?:\{[^{}]*\}\s*)?|\{[^{}]*\}\s*)\[\s*${MARK}\s*\]`, "g");

/** Returns the longest interval between the samples of a selector's series. It may return 0 if that is at most `expected`. */
export type MeasureInterval = (selector: string, period: Period, expected: number) => Promise<number>;

export function withRateInterval(scope: Scope, step: number, sampleInterval: number): Scope {
  const seconds = Math.max(step + sampleInterval, 4 * sampleInterval);
  return withValues(scope, { __rate_interval: formatDuration(seconds), __rate_interval_ms: seconds * 1000 });
}

/** Returns the selectors whose range is `$__rate_interval`. */
function rateSelectors(expr: string, scope: Scope): string[] {
  const query = interpolateQuery(expr, withValues(scope, { __rate_interval: MARK }));
  const masked = query.replace(new RegExp(STRING_OR_COMMENT, "g"), (text) => " ".repeat(text.length));
  return [
    ...new Set([...masked.matchAll(MARKED_SELECTOR)].map((match) => query.slice(match.index, match.index + (match[1]?.length ?? 0)))),
  ];
}

/** Replaces the variables of a query. `scope` must have the time variables. */
export async function fitRateInterval(expr: string, scope: Scope, measure?: MeasureInterval): Promise<string> {
  const seconds = (reference: string) => Number(interpolate(reference, scope)) / 1000;
  const expected = seconds("$__rate_interval_ms") / 2;
  if (!measure || expected >= SAMPLE_INTERVAL_MAX) return interpolateQuery(expr, scope);
  const period = { start: seconds("$__from"), end: seconds("$__to") };
  const longest = Math.max(...(await Promise.all(rateSelectors(expr, scope).map((selector) => measure(selector, period, expected)))));
  return interpolateQuery(expr, longest > expected ? withRateInterval(scope, seconds("$__interval_ms"), longest) : scope);
}
