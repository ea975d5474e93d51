import { fetchData, path, type Params } from "../api/client";
import { runQuery } from "../api/prometheus";
import { formatCount, formatPairs, type Labels } from "../lib/format";
import { SAMPLE_INTERVAL_MAX } from "./rateInterval";
import type { Period } from "./time";

const OPTIONS_MAX = 20_000;
export const SCRAPE_INTERVAL_MIN = 15;

const seriesText = ({ __name__: name = "", ...labels }: Labels, separator: string) => `${name}{${formatPairs(labels).join(separator)}}`;

/** Runs the query of a variable. Too many results are an error, because All would stand for only some of them. */
export async function lookUp(workspace: string, query: string, { start, end }: Period): Promise<string[]> {
  const complete = <T>(items: T[]) => {
    if (items.length > OPTIONS_MAX) throw new Error(`Its query has more than ${formatCount(OPTIONS_MAX)} results.`);
    return items;
  };
  const read = async <T = string>(route: string, match?: string) =>
    complete(
      await fetchData<T[]>(path`workspaces/${workspace}/api/v1/` + route, {
        params: { start, end, "match[]": match, limit: OPTIONS_MAX + 1 },
      }),
    );
  const [, name, inner = ""] = /^(label_names|label_values|metrics|query_result)\s*\((.*)\)$/s.exec(query) ?? [];
  const argument = inner.trim();
  const named = argument && `{__name__=~${JSON.stringify(`.*(${argument}).*`)}, __name__!=""}`;
  switch (name) {
    case "label_names":
      return read("labels", argument.includes("{") ? argument : named);
    case "metrics":
      return read("label/__name__/values", named);
    case "label_values": {
      const comma = argument.lastIndexOf(",");
      const label = argument
        .slice(comma + 1)
        .trim()
        .replace(/^"(.*)"$/, "$1");
      return read(path`label/${label}/values`, argument.slice(0, Math.max(0, comma)));
    }
    case "query_result": {
      const { series } = await runQuery(workspace, { query: argument, time: end }, OPTIONS_MAX + 1);
      return complete(series).map(({ metric, values }) => `${seriesText(metric, ", ")} ${values?.[0]?.[1]} ${end * 1000}`);
    }
    default:
      return (await read<Labels>("series", query)).map((labels) => seriesText(labels, ","));
  }
}

const median = (values: number[]) => values.sort((a, b) => a - b)[values.length >> 1];

/** Grafana has this as a setting of the data source. With too small a value, `$__rate_interval` would hold too few samples. */
export async function measureScrapeInterval(workspace: string, time: number): Promise<number> {
  const { series } = await runQuery(workspace, { query: "up[5m]", time }, 50);
  const gaps = series.flatMap(({ values = [] }) => median(values.slice(1).map(([at], index) => at - (values[index]?.[0] ?? at))) ?? []);
  return Math.max(SCRAPE_INTERVAL_MIN, Math.round(median(gaps) ?? 0));
}

const PROBE_POINTS = 240;

/**
 * Measures the longest interval between the samples of a selector's series. Returns 0 if it is at most `expected`, and null if there
 * are too few samples.
 *
 * Two counts show when series have no recent sample. Only then are timestamps read, which for the cost report needs all labels.
 */
export async function measureSampleInterval(workspace: string, selector: string, { start, end }: Period, expected: number) {
  // This step shares no factor with a minute, so its points meet every phase of the usual intervals.
  const step = 30 * Math.round((end - start) / PROBE_POINTS / 30) + 7;
  const range = { start: start + ((end - start) % step), end, step };
  const run = async (params: Params) => (await runQuery(workspace, params, 1)).series[0]?.values ?? [];
  const count = async (lookback: number) => new Map(await run({ query: `count(${selector})`, ...range, lookback_delta: lookback }));
  const [all, recent] = await Promise.all([count(SAMPLE_INTERVAL_MAX), count(expected + 1)]);
  const times = [...all.keys()].filter((time) => all.get(time) !== recent.get(time));
  if (times.length === 0) return all.size > 0 ? 0 : null;
  const gaps = `timestamp(${selector}) - timestamp(${selector} offset ${SCRAPE_INTERVAL_MIN}s) > 0`;
  // The quantile ignores both outages and the extra sample that a process sends as it exits.
  const query = `max(quantile_over_time(0.4, (${gaps})[${4 * SAMPLE_INTERVAL_MAX}s:${SCRAPE_INTERVAL_MIN}s]))`;
  const probes = [times.at(-1), median(times)].map((time) => run({ query, time, lookback_delta: 2 * SAMPLE_INTERVAL_MAX }));
  const intervals = (await Promise.all(probes)).flat().map((sample) => Math.round(Number(sample[1])));
  return intervals.length > 0 ? Math.max(...intervals) : null;
}
