import { useQuery } from "@tanstack/react-query";
import { serverNowMs } from "../lib/clock";
import { formatSeries, type Labels } from "../lib/format";
import { fetchJson, path, type Params } from "./client";

/** The boundary rule, the lower and upper bound, and the count. */
export type Bucket = [number, string, string, string];
export interface Histogram {
  count: string;
  sum: string;
  buckets?: Bucket[];
}
export type Sample = [number, string];

export interface Series {
  metric: Labels;
  values?: Sample[];
  histograms?: [number, Histogram][];
}

export interface Result {
  series: Series[];
  /** Whether the query has more series than `series`. */
  isCut: boolean;
  warnings: string[];
  infos: string[];
  seconds?: number;
  samples?: number;
}

export interface Range {
  start: number;
  end: number;
  step: number;
  /** The time of one more point, between `end` and the next step. */
  last?: number;
}

export interface Exemplar {
  labels: Labels;
  value: string;
  timestamp: number;
}

interface Body {
  data: (
    | { resultType: "vector" | "matrix"; result: (Series & { value?: Sample; histogram?: [number, Histogram] })[] }
    | { resultType: "scalar" | "string"; result: Sample }
  ) & { stats?: { timings: { execTotalTime: number }; samples: { totalQueryableSamples: number } } };
  warnings?: string[];
  infos?: string[];
}

function seriesOf({ data }: Body, limit: number): Series[] {
  if (data.resultType !== "vector" && data.resultType !== "matrix") return [{ metric: {}, values: [data.result as Sample] }];
  return data.result.slice(0, limit).map(({ metric, value, values, histogram, histograms }) => ({
    metric,
    values: value ? [value] : values,
    histograms: histogram ? [histogram] : histograms,
  }));
}

/** Runs an instant query, or a range query if `params` has a step. The node cuts the result, so its size is bounded. */
export async function runQuery(workspace: string, params: Params, limit: number, signal?: AbortSignal): Promise<Result> {
  const route = path`workspaces/${workspace}/api/v1/${params.step ? "query_range" : "query"}`;
  const body = await fetchJson<Body>(route, { form: { ...params, limit: limit + 1, stats: "true" }, signal });
  const series = seriesOf(body, limit + 1);
  return {
    series: series.slice(0, limit),
    isCut: series.length > limit,
    warnings: (body.warnings ?? []).filter((warning) => warning !== "results truncated due to limit"),
    infos: body.infos ?? [],
    seconds: body.data.stats?.timings.execTotalTime,
    samples: body.data.stats?.samples.totalQueryableSamples,
  };
}

/** Returns a range whose steps are aligned, so that the node can cache them, and whose last point is at `end`. */
export function rangeOf(seconds: number, end = serverNowMs() / 1000, step = Math.max(1, Math.ceil(seconds / 240))): Range {
  const aligned = Math.floor(end / step) * step;
  return { start: aligned - Math.ceil(seconds / step) * step, end: aligned, step, last: end - aligned >= 0.001 ? end : undefined };
}

/** Runs a range query, and adds its last point from an instant query. */
export async function runRange(workspace: string, text: string, { last, ...steps }: Range, limit: number, signal?: AbortSignal) {
  if (last === undefined) return runQuery(workspace, { query: text, ...steps }, limit, signal);
  // These must mean the same in both queries. The first alternative skips strings.
  const times = { start: steps.start, end: last, range: last - steps.start, step: steps.step };
  const query = text.replace(
    /"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`|\b(start|end|range|step)\s*\(\s*\)/g,
    (found, name?: keyof typeof times) => (name ? String(times[name]) : found),
  );
  const [past, latest] = (await Promise.all(
    [steps, { time: last }].map((params) => runQuery(workspace, { query, ...params }, limit, signal)),
  )) as [Result, Result];
  const series = new Map(past.series.map((one) => [formatSeries(one.metric), one]));
  const join = <T>(before?: T[], after?: T[]) => (after ? [...(before ?? []), ...after] : before);
  for (const { metric, values, histograms } of latest.series) {
    const known = series.get(formatSeries(metric));
    series.set(formatSeries(metric), { metric, values: join(known?.values, values), histograms: join(known?.histograms, histograms) });
  }
  const union = (kind: "warnings" | "infos") => [...new Set([...past[kind], ...latest[kind]])];
  const isCut = past.isCut || latest.isCut || series.size > limit;
  return {
    ...past,
    series: [...series.values()].slice(0, limit),
    isCut,
    samples: (past.samples ?? 0) + (latest.samples ?? 0),
    warnings: union("warnings"),
    infos: union("infos"),
  };
}

/** The current values of a query, refreshed regularly. */
export function useInstant(workspace: string, query: string, enabled: boolean) {
  return useQuery({
    queryKey: ["instant", workspace, query],
    queryFn: async ({ signal }) => {
      const { series } = await runQuery(workspace, { query }, 10_000, signal);
      return series.map(({ metric, values }) => ({ metric, value: Number(values?.[0]?.[1]) }));
    },
    enabled,
    refetchInterval: 15_000,
  });
}
