import { useQuery } from "@tanstack/react-query";
import { serverNowMs } from "../lib/clock";
import type { Labels } from "../lib/format";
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

/** Returns a range that is aligned to its step. */
export function rangeOf(seconds: number, end = serverNowMs() / 1000, step = Math.max(1, Math.ceil(seconds / 240))): Range {
  const last = Math.floor(end / step) * step;
  return { start: last - Math.ceil(seconds / step) * step, end: last, step };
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
