import type { Range } from "../api/prometheus";
import { formatDuration } from "../lib/format";
import { toWallTime } from "../lib/timeZone";
import { interpolate, interpolateQuery, interpolateText, withValues, type Scope } from "./interpolate";
import { upgrade } from "./legacy";
import { withRateInterval } from "./rateInterval";
import { numberOf, Unsupported, type Datasource, type Panel, type Target } from "./schema";
import { support } from "./support";
import { intervalOf, parseInterval, parseTime, periodOf, type Calendar, type Period } from "./time";

export interface Timing extends Period, Calendar {
  now: number;
  isRelative: boolean;
  scrapeInterval: number;
}

export interface Request {
  refId: string;
  query: string;
  legend: string;
  format?: string;
  range: Range;
  /** Set for an instant query. */
  time?: number;
  /** Later steps are in the future, so their samples are not missing. */
  now?: number;
}

/** A request with what its query is made of. */
export interface PanelRequest extends Request {
  expr: string;
  scope: Scope;
}

/** Steps follow from the columns of a panel and not from its pixels, so that a link shows the same numbers on every screen. */
const POINTS_PER_COLUMN = 50;
const POINTS_MIN = 300;
const POINTS_MAX = 5000;
const LAG_MAX_SECONDS = 60;

/** Every Prometheus data source stands for the workspace. The value of a data source variable is its type. */
export function requirePrometheus(source: Datasource | undefined, scope: Scope) {
  // Old dashboards have only a name. Some queries for Loki are valid PromQL.
  const { type, uid = "" } =
    typeof source === "string" ? { type: /^[^$]*loki/i.test(source) ? "loki" : undefined, uid: source } : (source ?? {});
  if (uid === "-- Mixed --") return;
  if (uid === "__expr__" || type === "__expr__") throw new Unsupported("server-side expressions");
  const resolved = interpolateText(uid ?? "", scope);
  const kind = /^-- /.test(resolved) || resolved !== (uid ?? "") ? resolved : type;
  if (kind && !support.dataSources.some((name) => `${kind} ${type}`.toLowerCase().includes(name)))
    throw new Unsupported(`the data source "${kind}"`);
}

export const withRangeVariables = (scope: Scope, { start, end }: Period) =>
  withValues(scope, {
    __from: start * 1000,
    __to: end * 1000,
    __range: `${end - start}s`,
    __range_s: end - start,
    __range_ms: (end - start) * 1000,
  });

export function withTimeVariables(scope: Scope, period: Period, step: number, scrapeInterval: number): Scope {
  const withStep = withValues(withRangeVariables(scope, period), { __interval: formatDuration(step), __interval_ms: step * 1000 });
  return withRateInterval(withStep, step, scrapeInterval);
}

/** Applies a panel's own range, which yields to an absolute range of the dashboard, and its shift. */
function periodOfPanel(panel: Panel, scope: Scope, timing: Timing): Period {
  const [from, shift] = [panel.timeFrom, panel.timeShift].map((text) => interpolate(text ?? "", scope));
  let period: Period = timing;
  if (from && timing.isRelative)
    period = periodOf(from.startsWith("now") ? from : `now-${from}`, /^now-.*\//.test(from) ? from : "now", timing.now, timing);
  return shift
    ? { start: parseTime(`now-${shift}`, period.start, "start", timing), end: parseTime(`now-${shift}`, period.end, "end", timing) }
    : period;
}

/** Whether a point between two steps leaves the numbers of a panel right. It would count twice in a total, and needs no bar of its own. */
function takesLastPoint({ type, options, transformations, fieldConfig }: Panel): boolean {
  const isLast = (calc: string) => ["last", "lastNotNull", "current"].includes(calc);
  if (transformations?.length) return false;
  if (type === "timeseries")
    return (
      fieldConfig?.defaults?.custom?.drawStyle !== "bars" &&
      (options?.legend?.calcs ?? []).every((calc) => isLast(calc) || ["min", "max", "mean"].includes(calc))
    );
  const { calcs = [], values } = options?.reduceOptions ?? {};
  return ["stat", "gauge", "bargauge", "piechart"].includes(type) && !values && calcs.every(isLast);
}

/** Points lie on multiples of the step, so that a refresh does not move them. A current value must not be a long step old, though. */
function rangeOf({ start, end }: Period, step: number, isCurrent: boolean, { timeZone }: Calendar): Range {
  // Steps of whole days begin at midnight in the time zone.
  const offset = step % 86400 === 0 ? toWallTime(end * 1000, timeZone).getTime() / 1000 - end || 0 : 0;
  const align = (time: number) => Math.floor((time + offset) / step) * step - offset;
  return { start: align(start), end: align(end), step, last: isCurrent && step > LAG_MAX_SECONDS && end > align(end) ? end : undefined };
}

export function requestsOf(panel: Panel, scope: Scope, timing: Timing): PanelRequest[] {
  const period = periodOfPanel(panel, scope, timing);
  const points = numberOf(panel.maxDataPoints) || Math.max(POINTS_MIN, panel.gridPos.w * POINTS_PER_COLUMN);
  const interval = intervalOf(period, Math.min(Math.max(1, points), POINTS_MAX));
  const automatic = withTimeVariables(scope, period, Math.max(interval, timing.scrapeInterval), timing.scrapeInterval);
  const minimumOf = (owner: Panel | Target) => parseInterval(interpolateQuery(String(owner.interval ?? ""), automatic));
  return (panel.targets ?? []).flatMap((target, index) => {
    if (target.hide) return [];
    requirePrometheus(target.datasource ?? panel.datasource, scope);
    if (target.expr === undefined && support.foreignQueryKeys.some((key) => key in target))
      throw new Unsupported("a query language other than PromQL");
    if (!target.expr?.trim()) return [];
    const minimum = minimumOf(target);
    const step = Math.max(interval * (numberOf(target.intervalFactor) || 1), minimum ?? minimumOf(panel) ?? timing.scrapeInterval);
    const scrapeInterval = (!String(target.interval).includes("__") && minimum) || timing.scrapeInterval;
    const full = withTimeVariables(scope, period, step, scrapeInterval);
    const request = {
      refId: target.refId ?? String.fromCharCode(65 + index),
      query: interpolateQuery(target.expr, full),
      legend: interpolateText(target.legendFormat ?? "", full),
      format: target.format,
      expr: target.expr,
      scope: full,
      now: timing.now,
      // A step that the author chose, such as 1d, may stand for whole days.
      range: rangeOf(period, step, takesLastPoint(upgrade(panel)) && step !== (minimum ?? minimumOf(panel)), timing),
    };
    const instant = { ...request, time: period.end };
    return !target.instant ? [request] : target.range ? [request, instant] : [instant];
  });
}
