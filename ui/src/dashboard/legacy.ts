/** Translates the panels of Grafana 7 and earlier into the current form. */
import { numberOf, supported, Unsupported } from "./schema";
import type { Custom, FieldConfig, Mapping, Override, Panel, PanelOptions, Transformation } from "./schema";

interface OldMapping {
  type?: number | string;
  value?: string;
  from?: string;
  to?: string;
  text?: string;
}

/** What a `singlestat` and a column of a table share. */
interface ValueStyle {
  decimals?: number;
  thresholds?: string | string[];
  colors?: string[];
  mappingType?: number;
  valueMaps?: OldMapping[];
  rangeMaps?: OldMapping[];
}

interface SeriesStyle {
  bars?: boolean;
  lines?: boolean;
  points?: boolean;
  dashes?: boolean;
  steppedLine?: boolean;
  fill?: number;
  linewidth?: number;
  stack?: boolean | string;
  nullPointMode?: string;
}

interface Graph extends Panel, SeriesStyle {
  percentage?: boolean;
  decimals?: number;
  xaxis?: { mode?: string };
  yaxes?: { format?: string; label?: string; logBase?: number; min?: string; max?: string }[];
  y_formats?: string[];
  legend?: Record<string, boolean>;
  tooltip?: { shared?: boolean };
  thresholds?: { value?: number; colorMode?: string; lineColor?: string }[];
  aliasColors?: Record<string, string>;
  seriesOverrides?: (SeriesStyle & { alias?: string; color?: string; yaxis?: number; transform?: string; legend?: boolean })[];
}

interface SingleStat extends Panel, ValueStyle {
  format?: string;
  prefix?: string;
  postfix?: string;
  valueName?: string;
  tableColumn?: string;
  colorValue?: boolean;
  nullPointMode?: string;
  nullText?: string | null;
  colorBackground?: boolean;
  sparkline?: { show?: boolean };
  gauge?: { show?: boolean; minValue?: number; maxValue?: number };
}

interface Table extends Panel {
  transform?: string;
  columns?: { value: string; text?: string }[];
  styles?: (ValueStyle & { pattern?: string; alias?: string; type?: string; unit?: string; colorMode?: string })[];
}

function mappingOf({ type, value, from, to, text }: OldMapping): Mapping {
  if ((type === 2 ? from : value) === "null") return { type: "special", options: { match: "null", result: { text } } };
  if (type === 2) return { type: "range", options: { from: numberOf(from) ?? NaN, to: numberOf(to) ?? NaN, result: { text } } };
  return { type: "value", options: { [String(value)]: { text } } };
}

function valueConfig({ decimals, thresholds, colors, mappingType: type, valueMaps, rangeMaps }: ValueStyle): FieldConfig {
  const limits = String(thresholds)
    .split(",")
    .flatMap((text) => numberOf(text) ?? []);
  return {
    decimals,
    thresholds: { steps: limits.length > 0 ? [null, ...limits].map((value, index) => ({ value, color: colors?.[index] ?? "text" })) : [] },
    mappings: ((type === 2 ? rangeMaps : valueMaps) ?? []).map((mapping) => mappingOf({ ...mapping, type })),
  };
}

function overrideOf(pattern: string, { custom = {}, ...standard }: FieldConfig): Override {
  const entries = [...Object.entries(standard), ...Object.entries(custom).map(([name, value]) => [`custom.${name}`, value] as const)];
  return {
    matcher: { id: /^\/.*\/\w?$/.test(pattern) ? "byRegexp" : "byName", options: pattern },
    properties: entries.filter(([, value]) => value !== undefined).map(([id, value]) => ({ id, value })),
  };
}

function seriesCustom(
  { bars, lines, points, dashes, steppedLine, fill, linewidth, stack, nullPointMode }: SeriesStyle,
  stackMode: string,
): Custom {
  return {
    drawStyle: bars ? "bars" : lines ? "line" : points ? "points" : undefined,
    lineWidth: linewidth,
    lineStyle: dashes ? { fill: "dash" } : undefined,
    lineInterpolation: steppedLine ? "stepAfter" : undefined,
    fillOpacity: bars ? 100 : fill && fill * 10,
    spanNulls: nullPointMode === "connected" || undefined,
    stacking: stack === undefined ? undefined : { mode: stack ? stackMode : "none", group: stack === true ? "A" : stack },
  };
}

function graph(old: Graph): Panel {
  if ((old.xaxis?.mode ?? "time") !== "time") throw new Unsupported(`a graph with the x-axis "${old.xaxis?.mode}"`);
  const [legend, stackMode] = [old.legend ?? {}, old.percentage ? "percent" : "normal"];
  const onAxis = (index: number, custom: Custom): FieldConfig => {
    const { format = old.y_formats?.[index], label, logBase = 1, min, max } = old.yaxes?.[index] ?? {};
    const axis = {
      axisLabel: label ?? "",
      axisPlacement: index ? "right" : "left",
      scaleDistribution: { type: logBase > 1 ? "log" : "linear" },
    };
    return { unit: format ?? "short", min: numberOf(min) ?? null, max: numberOf(max) ?? null, custom: { ...custom, ...axis } };
  };
  const fixed = (fixedColor?: string) => (fixedColor ? { mode: "fixed", fixedColor } : undefined);
  const overrides = [
    ...Object.entries(old.aliasColors ?? {}).map(([name, color]) => overrideOf(name, { color: fixed(color) })),
    ...(old.seriesOverrides ?? []).map((series) => {
      const custom = {
        ...seriesCustom(series, stackMode),
        transform: series.transform,
        hideFrom: series.legend === false ? { legend: true } : undefined,
      };
      return overrideOf(series.alias ?? "", {
        color: fixed(series.color),
        nullValueMode: series.nullPointMode,
        ...(series.yaxis === 2 ? onAxis(1, custom) : { custom }),
      });
    }),
  ];
  const steps = (old.thresholds ?? []).map(({ value, colorMode = "", lineColor = "red" }) => ({
    value,
    color: { ok: "green", warning: "orange" }[colorMode] ?? lineColor,
  }));
  const defaults = {
    ...onAxis(0, { ...seriesCustom(old, stackMode), thresholdsStyle: { mode: "line" } }),
    decimals: old.decimals,
    nullValueMode: old.nullPointMode,
    thresholds: { steps: [{ color: "text" }, ...steps] },
  };
  const options = {
    tooltip: { mode: old.tooltip?.shared ? "multi" : "single" },
    legend: {
      showLegend: legend.show,
      displayMode: legend.alignAsTable ? "table" : "list",
      placement: legend.rightSide ? "right" : "bottom",
      calcs: ["min", "max", "avg", "current", "total"].filter((name) => legend.values && legend[name]),
    },
  };
  return {
    ...old,
    type: "timeseries",
    options,
    fieldConfig: { defaults, overrides: [...overrides, ...(old.fieldConfig?.overrides ?? [])] },
  };
}

function singleStat(old: SingleStat): Panel {
  const { gauge, prefix, postfix, valueName = "avg" } = old;
  const ends = gauge?.show ? { min: gauge.minValue, max: gauge.maxValue } : {};
  const fields = old.targets?.some(({ format }) => format === "table") ? old.tableColumn : "";
  return {
    ...old,
    type: gauge?.show ? "gauge" : "stat",
    fieldConfig: {
      defaults: {
        ...valueConfig(old),
        ...ends,
        nullValueMode: old.nullPointMode,
        noValue: old.nullText || undefined,
        unit: old.format,
        prefix: prefix ?? "",
        postfix: postfix ? ` ${postfix.trim()}` : "",
      },
    },
    options: {
      reduceOptions: { calcs: [valueName === "name" ? "last" : valueName], fields },
      textMode: valueName === "name" ? "name" : "auto",
      colorMode: old.colorBackground ? "background" : old.colorValue ? "value" : "none",
      graphMode: old.sparkline?.show ? "area" : "none",
    },
  };
}

function table(old: Table): Panel {
  const steps: Record<string, Transformation[]> = {
    table: [{ id: "merge" }],
    timeseries_to_rows: [{ id: "seriesToRows" }],
    timeseries_to_columns: [{ id: "joinByField" }],
    timeseries_aggregations: [
      { id: "reduce", options: { reducers: old.columns?.map(({ value }) => value) } },
      { id: "organize", options: { renameByName: { Field: "Metric", Mean: "Avg", "Last *": "Current" } } },
    ],
  };
  // Only the first style that matches applies, so each override sets every property and the first comes last.
  const overrides = (old.styles ?? []).toReversed().map((style) =>
    overrideOf(style.pattern ?? "", {
      ...valueConfig(style),
      decimals: style.decimals ?? null,
      displayName: style.alias ?? "",
      unit: style.type === "date" ? "dateTimeAsIso" : style.type === "number" ? (style.unit ?? "") : "string",
      custom: {
        hidden: style.type === "hidden",
        displayMode: !style.colorMode ? "" : style.colorMode === "value" ? "color-text" : "color-background",
      },
    }),
  );
  const transformations = [...(old.transformations ?? []), ...supported(steps, old.transform ?? "table", "table transform")];
  return { ...old, type: "table", transformations, fieldConfig: { overrides } };
}

/** Grafana 6 kept the field options of gauges elsewhere, and until Grafana 8 the types of mappings were numbers. */
function withFieldConfig(old: Panel & { options?: { fieldOptions?: Panel["fieldConfig"] & PanelOptions["reduceOptions"] } }): Panel {
  const moved = old.options?.fieldOptions;
  const { defaults = {}, overrides } = old.fieldConfig ?? moved ?? {};
  const current = (list: unknown) =>
    (list as OldMapping[] | undefined)?.map((one) => (typeof one.type === "number" ? mappingOf(one) : (one as Mapping)));
  const thresholds = Array.isArray(defaults.thresholds) ? { steps: defaults.thresholds } : defaults.thresholds;
  return {
    ...old,
    options: { reduceOptions: moved, ...old.options },
    fieldConfig: {
      defaults: { ...defaults, thresholds, mappings: current(defaults.mappings) },
      overrides: overrides?.map(({ matcher, properties }) => ({
        matcher,
        properties: properties?.map(({ id, value }) => ({ id, value: id === "mappings" ? current(value) : value })),
      })),
    },
  };
}

export function upgrade(
  panel: Panel & { styles?: Table["styles"]; content?: string; mode?: string; dataFormat?: string; yAxis?: { format?: string } },
): Panel {
  const { type, options, content, mode, dataFormat, yAxis } = panel;
  if (type === "graph") return graph(panel);
  if (type === "singlestat" || type === "grafana-singlestat-panel") return singleStat(panel);
  if (type === "grafana-piechart-panel") return { ...singleStat({ valueName: "current", ...panel }), type: "piechart" };
  if (type === "table-old" || (type === "table" && panel.styles && !panel.fieldConfig?.overrides?.length)) return table(panel);
  if (type === "text") return { ...panel, options: { content, mode, ...options } };
  if (type === "heatmap")
    return { ...panel, options: { calculate: dataFormat === "timeseries", yAxis: { unit: yAxis?.format }, ...options } };
  return withFieldConfig(panel);
}
