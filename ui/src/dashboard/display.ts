import { paletteColor } from "../graph/lines";
import { colorOf, schemeColor } from "./colors";
import type { Cell, Field, Frame } from "./frames";
import { interpolateText, timeZoneIn, withValues, type Scope } from "./interpolate";
import { numberOf, own, regexOf, supported, type FieldConfig, type Mapping, type MappingResult, type Panel } from "./schema";
import { formatUnit, isDateUnit } from "./units";

/** A field with the defaults and overrides of its panel. */
export interface StyledField extends Field {
  config: FieldConfig;
  /** The ends of gauges, color schemes and thresholds in percent. */
  min: number;
  max: number;
  paletteColor: string;
  timeZone?: string;
}

export interface StyledFrame extends Frame {
  fields: StyledField[];
}

const MATCHERS: Record<string, (field: Field, options: unknown) => boolean> = {
  byName: ({ name, original = name }, wanted) => name === wanted || original === wanted,
  byRegexp: ({ name }, pattern) => regexOf(String(pattern)).test(name),
  byType: ({ type }, wanted) => type === wanted,
  byFrameRefID: ({ request }, refId) => request?.refId === refId,
  byNames({ name }, options) {
    const { names = [], mode } = options as { names?: string[]; mode?: string };
    return names.includes(name) !== (mode === "exclude");
  },
  byValue({ values, type }, options) {
    const tests = { allIsZero: (cell: Cell) => cell === 0, allIsNull: (cell: Cell) => cell === null };
    return (
      type === "number" &&
      values.every(supported<(cell: Cell) => boolean>(tests, (options as { reducer: string }).reducer, "override by the value"))
    );
  },
};

function configOf(field: Field, { defaults, overrides }: NonNullable<Panel["fieldConfig"]>, scope: Scope): FieldConfig {
  let config: FieldConfig = {
    ...defaults,
    ...(field.type !== "number" && { unit: undefined, decimals: undefined, displayName: undefined }),
  };
  for (const { matcher, properties = [] } of overrides ?? []) {
    const matches = supported(MATCHERS, matcher.id, "override");
    const options = typeof matcher.options === "string" ? interpolateText(matcher.options, scope) : matcher.options;
    const isRenamedTo = matcher.id === "byName" && !!options && options === config.displayName;
    if (!isRenamedTo && !matches(field, options)) continue;
    for (const { id, value } of properties) {
      config = id.startsWith("custom.")
        ? { ...config, custom: { ...config.custom, [id.slice("custom.".length)]: value } }
        : { ...config, [id]: id === "mappings" && Array.isArray(value) ? [...value, ...(config.mappings ?? [])] : value };
    }
  }
  return field.type === "time" && !isDateUnit(config.unit) ? { ...config, unit: "dateTimeAsIso" } : config;
}

function extentOf(fields: Field[]) {
  let [min, max] = [0, -Infinity];
  for (const { values } of fields.filter(({ type }) => type === "number")) {
    for (const value of values)
      if (typeof value === "number" && Number.isFinite(value)) [min, max] = [Math.min(min, value), Math.max(max, value)];
  }
  return { min, max };
}

export function withFieldVariables(scope: Scope, { name, labels = {} }: Field): Scope {
  const pairs = Object.entries(labels).map(([label, value]) => [`__field.labels.${label}`, value] as const);
  return withValues(scope, { ...Object.fromEntries(pairs), "__field.name": name, "__field.displayName": name, "__series.name": name });
}

export function styleFrames(frames: Frame[], panel: Pick<Panel, "fieldConfig">, scope: Scope): StyledFrame[] {
  const shared = extentOf(frames.flatMap(({ fields }) => fields));
  let count = 0;
  const style = (field: Field): StyledField => {
    const config = configOf(field, panel.fieldConfig ?? {}, scope);
    const extent = config.fieldMinMax ? extentOf([field]) : shared;
    return {
      ...field,
      ...(config.displayName && { name: interpolateText(config.displayName, withFieldVariables(scope, field)), original: field.name }),
      config,
      timeZone: timeZoneIn(scope),
      min: numberOf(config.min) ?? extent.min,
      max: numberOf(config.max) ?? own({ percent: 100, percentunit: 1 }, config.unit ?? "") ?? extent.max,
      paletteColor: paletteColor(field.type === "number" ? count++ : 0),
    };
  };
  return frames.map((frame) => ({ ...frame, fields: frame.fields.map(style) }));
}

function mapped(cell: Cell, number: number, mapping: Mapping): MappingResult | undefined {
  switch (mapping.type) {
    case "value":
      return cell === null ? undefined : own(mapping.options, String(cell));
    case "range":
      return number >= (mapping.options.from ?? -Infinity) && number <= (mapping.options.to ?? Infinity)
        ? mapping.options.result
        : undefined;
    case "regex": {
      const { pattern, result } = mapping.options;
      if (typeof cell !== "string" || !regexOf(pattern).test(cell)) return undefined;
      return { ...result, text: result.text && cell.replace(regexOf(pattern), result.text) };
    }
    case "special": {
      const kind = cell === null ? "null" : Number.isNaN(cell) ? "nan" : cell === "" ? "empty" : String(cell);
      return mapping.options.match.split("+").includes(kind) ? mapping.options.result : undefined;
    }
  }
}

/** The thresholds of a field as values. The first is minus infinity. */
export function thresholdsOf({ config: { thresholds }, min, max }: StyledField) {
  const absolute = (value: number) => (thresholds?.mode === "percentage" ? min + ((max - min) * value) / 100 : value);
  const steps = (thresholds?.steps ?? []).map(({ color, value }, index) => ({
    color: colorOf(color),
    value: index === 0 ? -Infinity : absolute(Number(value)),
  }));
  return steps.sort((a, b) => a.value - b.value);
}

export const fractionOf = ({ min, max }: StyledField, value: number) => Math.min(1, Math.max(0, (value - min) / (max - min))) || 0;

/** NaN has the color of the lowest values. */
export function colorAt(field: StyledField, value: number): string | undefined {
  const mode = field.config.color?.mode ?? "thresholds";
  if (mode === "fixed" || mode === "shades") return colorOf(field.config.color?.fixedColor);
  if (mode.startsWith("continuous-")) return schemeColor(mode, fractionOf(field, value));
  return mode === "thresholds"
    ? thresholdsOf(field).findLast((step) => value >= step.value || step.value === -Infinity)?.color
    : field.paletteColor;
}

export interface Display {
  text: string;
  color?: string;
  /** How full a gauge is. */
  fraction: number;
}

export function display(field: StyledField, cell: Cell): Display {
  const { unit, decimals, mappings, noValue, prefix = "", postfix = "" } = field.config;
  const number = cell === null || cell === "" ? NaN : Number(cell);
  const result = mappings?.map((mapping) => mapped(cell, number, mapping)).find(Boolean);
  // A label such as the version 1.10 stays as it is, unless an override gives it a real unit.
  const isText = typeof cell === "string" && (Number.isNaN(number) || ["", "none", "short", "string"].includes(unit ?? ""));
  const plain =
    cell === null || cell === ""
      ? (noValue ?? "")
      : prefix + (isText ? cell : formatUnit(number, unit, numberOf(decimals), field.timeZone)) + postfix;
  return {
    text: String(result?.text || plain),
    color: colorOf(result?.color) ?? colorAt(field, number),
    fraction: fractionOf(field, number),
  };
}
