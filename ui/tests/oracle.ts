/** Computes what Grafana shows, with its own library. The library lacks the data source and the panels, which this file models. */
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import type * as Grafana from "@grafana/data";
import { buildSync } from "esbuild";
import { lastValueFrom, of } from "rxjs";
import type { Range } from "../src/api/prometheus";
import { colorOf } from "../src/dashboard/colors";
import type { Frame } from "../src/dashboard/frames";
import type { Panel } from "../src/dashboard/schema";

// Node.js has this from version 21.
globalThis.navigator ??= { languages: ["en"], userAgent: "" } as unknown as Navigator;

// Node.js 18 can neither import nor require the package unless it is bundled.
const outfile = fileURLToPath(new URL("../node_modules/.cache/grafana-data.cjs", import.meta.url));
buildSync({ entryPoints: ["@grafana/data"], bundle: true, platform: "node", external: ["rxjs"], outfile, logLevel: "error" });
export const grafana = createRequire(import.meta.url)(outfile) as typeof Grafana;

/** A value of a legend, a stat or a table. */
export interface ShownValue {
  name: string;
  /** The ID of the calculation, or empty. */
  calculation: string;
  value: unknown;
  text: string;
  color?: string;
  /** What the calculation was applied to. */
  cells?: unknown[];
}

/** The viewer has its own shades, so the theme gives each name a code that leads back to it. */
const colorNames: string[] = [];
const theme = grafana.createTheme();
theme.visualization.getColorByName = (name) => {
  if (!colorNames.includes(name)) colorNames.push(name);
  return `#${String(colorNames.indexOf(name)).padStart(6, "0")}`;
};

/** Returns undefined for palettes, schemes and automatic limits, in which the viewer differs by design. */
function comparableColor(code: string | undefined, { color, thresholds, min, max }: Grafana.FieldConfig): string | undefined {
  const hasLimits = thresholds && (thresholds.mode !== "percentage" || (min !== undefined && max !== undefined));
  if (color?.mode !== "fixed" && !(color?.mode === "thresholds" && hasLimits)) return undefined;
  return colorOf(colorNames[Number(code?.slice(1, 7))]) ?? "text";
}

const NUMERIC_OPTIONS = ["unit", "decimals", "min", "max", "displayName"];
const fieldConfigRegistry = new grafana.FieldConfigOptionsRegistry(() =>
  [...NUMERIC_OPTIONS, "noValue", "mappings", "thresholds", "color"].map((id) => ({
    id,
    name: id,
    path: id,
    editor: () => null,
    override: () => null,
    process: (value: unknown) => value,
    shouldApply: (field: Grafana.Field) => field.type === "number" || !NUMERIC_OPTIONS.includes(id),
  })),
);

const common = { theme, timeZone: "browser", replaceVariables: (text: string) => text };

const dataFrameOf = ({ refId, fields }: Frame, range: Range) =>
  grafana.createDataFrame({
    refId,
    fields: fields.map(({ name, original = name, type, labels, values }) => ({
      name: original,
      type: type as Grafana.FieldType,
      labels,
      values: [...values],
      config: type === "time" ? { interval: range.step * 1000 } : { displayNameFromDS: labels && name },
    })),
  });

async function transformed(input: Grafana.DataFrame[], { transformations = [] }: Panel) {
  let frames = input;
  for (const { id, options } of transformations.filter(({ disabled }) => !disabled)) {
    const all = Object.values(grafana.standardTransformers) as Grafana.DataTransformerInfo[];
    const transformer = all.find((one) => one.id === id || one.aliasIds?.includes(id));
    if (!transformer) throw new Error(`The oracle lacks the transformation ${id}`);
    const operator = transformer.operator({ ...transformer.defaultOptions, ...options }, { interpolate: common.replaceVariables });
    frames = await lastValueFrom(of(frames).pipe(operator));
  }
  // A join leaves holes, to which Grafana does not apply "No value". The viewer treats them like any other gap.
  for (const field of frames.flatMap(({ fields }) => fields)) field.values = Array.from(field.values, (value: unknown) => value ?? null);
  return frames;
}

function legendOf(frame: Grafana.DataFrame, frames: Grafana.DataFrame[], calcs: string[], range: Range): ShownValue[] {
  // Grafana can omit a step that lies exactly on a bound. These bounds add one before the start, which is removed.
  const bounds = { refFieldPseudoMin: range.start * 1000 - 1, refFieldPseudoMax: range.end * 1000 + 1 };
  const { fields } = grafana.nullToValue(grafana.applyNullInsertThreshold({ frame, ...bounds }));
  const first = fields[0]?.values.indexOf(range.start * 1000);
  return fields
    .filter(({ type }) => type === "number")
    .flatMap((raw) => {
      const cells = raw.values.slice(first).map((value: unknown) => (Number.isFinite(value) ? value : null));
      const field = { ...raw, values: cells, state: { ...raw.state, calcs: undefined } };
      const name = grafana.getFieldDisplayName(field, frame, frames);
      const color = comparableColor(grafana.getFieldSeriesColor(field, theme).color, field.config);
      return calcs.map((calculation) => {
        const value: unknown = grafana.reduceField({ field, reducers: [calculation] })[calculation];
        return { name, calculation, value, cells, color, text: grafana.formattedValueToString(field.display?.(value) ?? { text: "" }) };
      });
    });
}

function cellsOf(frame: Grafana.DataFrame, frames: Grafana.DataFrame[]): ShownValue[] {
  return frame.fields
    .filter(({ type }) => type !== "time")
    .flatMap((field) =>
      Array.from(field.values, (value: unknown) => {
        const shown = grafana.getDisplayProcessor({ field, theme })(value);
        const name = grafana.getFieldDisplayName(field, frame, frames);
        return {
          name,
          calculation: "",
          value,
          text: grafana.formattedValueToString(shown),
          color: comparableColor(shown.color, field.config),
        };
      }),
    );
}

export async function shownByGrafana(panel: Panel, input: Frame[], range: Range): Promise<ShownValue[]> {
  const fieldConfig = structuredClone({ defaults: {}, overrides: [], ...panel.fieldConfig }) as Grafana.FieldConfigSource;
  const base = fieldConfig.defaults.thresholds?.steps[0];
  if (base) base.value = -Infinity;
  const plain = await transformed(
    input.map((frame) => dataFrameOf(frame, range)),
    panel,
  );
  const data = grafana.applyFieldOverrides({ ...common, data: plain, fieldConfig, fieldConfigRegistry });
  if (panel.type === "timeseries") return data.flatMap((frame) => legendOf(frame, data, panel.options?.legend?.calcs ?? [], range));
  // The viewer sorts the result of a join by its key.
  if (panel.type === "table") return data.flatMap((frame) => cellsOf(grafana.sortDataFrame(frame, 0), data));
  const reduceOptions = { calcs: [], ...panel.options?.reduceOptions };
  return grafana
    .getFieldDisplayValues({ ...common, data, fieldConfig, reduceOptions })
    .map(({ name, field, display, view, colIndex = 0 }) => ({
      name: display.title ?? "",
      calculation: view ? name : "",
      value: view && display.numeric,
      cells: view?.dataFrame.fields[colIndex]?.values,
      text: grafana.formattedValueToString(display),
      color: display.text === "No data" ? undefined : comparableColor(display.color, field),
    }));
}
