import type { Series } from "../api/prometheus";
import { hasEnded } from "../graph/lines";
import { formatSeries, parseValue, type Labels } from "../lib/format";
import type { Request } from "./requests";
import { own, Unsupported } from "./schema";

export type Cell = number | string | null;

/** A column. Times are milliseconds. */
export interface Field {
  name: string;
  /** The name before a legend or a transformation replaced it. */
  original?: string;
  type: "time" | "number" | "string";
  values: Cell[];
  labels?: Labels;
  /** The query that the values come from. */
  request?: Request;
  /** Whether the series has no sample at the last step of its query. */
  hasEnded?: boolean;
}

/** A table. A time series is one with a time and a value. */
export interface Frame {
  refId: string;
  fields: Field[];
}

export interface Answer {
  request: Request;
  series: Series[];
}

export const rowsOf = ({ fields }: Frame) => [...(fields[0]?.values.keys() ?? [])];

export const fieldNamed = ({ fields }: Frame, name?: string) =>
  fields.find((field) => field.name === name) ?? fields.find((field) => name !== undefined && field.original === name);

export const timeField = ({ fields }: Frame) => fields.find(({ type }) => type === "time");

export const hasLegend = (request?: Request) => !["", "__auto", undefined].includes(request?.legend);

function nameOf(labels: Labels, request: Request): string {
  const [only, ...others] = Object.values(labels);
  const fill = (_: string, name: string) => own(labels, name.trim()) ?? "";
  const legend = hasLegend(request) ? request.legend.replace(/\{\{([^{}]+)\}\}/g, fill) : request.legend && others.length === 0 && only;
  return legend || (only === undefined ? request.query : formatSeries(labels));
}

function tableOf({ request, series }: Answer, valueName: string): Field[] {
  const rows = series.flatMap(({ metric, values = [] }) => values.map(([time, value]) => ({ metric, time, value })));
  const labels = [...new Set(series.flatMap(({ metric }) => Object.keys(metric)))].sort();
  return [
    { name: "Time", type: "time", values: rows.map(({ time }) => time * 1000) },
    ...labels.map((name): Field => ({ name, type: "string", values: rows.map(({ metric }) => own(metric, name) ?? "") })),
    { name: valueName, type: "number", values: rows.map(({ value }) => parseValue(value)), request },
  ];
}

/** Orders the buckets of each classic histogram, and subtracts from each the one below it. */
function separateBuckets(series: Series[]): Series[] {
  const below = new Map<string, Map<number, string>>();
  const bound = ({ metric }: Series) => parseValue(metric.le ?? "");
  return series
    .toSorted((a, b) => bound(a) - bound(b))
    .map(({ metric, values = [] }) => {
      const histogram = formatSeries({ ...metric, le: "" });
      const lower = below.get(histogram);
      below.set(histogram, new Map(values));
      return { metric, values: values.map(([time, value]) => [time, String(parseValue(value) - parseValue(lower?.get(time) ?? "0"))]) };
    });
}

export function framesOf(answers: Answer[]): Frame[] {
  return answers.flatMap(({ request, series }): Frame[] => {
    if (series.some(({ histograms }) => histograms)) throw new Unsupported("native histograms outside a heatmap");
    const { refId, format } = request;
    const hasPeers = answers.some(({ request: other }) => other.refId !== refId && (other.format === "table") === (format === "table"));
    const valueName = hasPeers ? `Value #${refId}` : "Value";
    if (format === "table") return series.length > 0 ? [{ refId, fields: tableOf({ request, series }, valueName) }] : [];
    return (format === "heatmap" ? separateBuckets(series) : series).map(({ metric, values = [] }) => ({
      refId,
      fields: [
        { name: "Time", type: "time", values: values.map(([time]) => time * 1000) },
        {
          name: nameOf(metric, request),
          original: metric.__name__ ?? valueName,
          type: "number",
          values: values.map(([, value]) => parseValue(value)),
          labels: metric,
          hasEnded: request.time === undefined && hasEnded(values.at(-1)?.[0] ?? -Infinity, request.range, request.now),
          request,
        },
      ],
    }));
  });
}
