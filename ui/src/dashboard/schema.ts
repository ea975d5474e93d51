/** The parts of Grafana's dashboard JSON that the viewer reads. Nothing checks these types, so each panel fails on its own. */

export interface MappingResult {
  text?: string;
  color?: string;
}

export type Mapping =
  | { type: "value"; options: Record<string, MappingResult> }
  | { type: "range"; options: { from?: number | null; to?: number | null; result: MappingResult } }
  | { type: "regex"; options: { pattern: string; result: MappingResult } }
  | { type: "special"; options: { match: string; result: MappingResult } };

export interface LinkSpec {
  title?: string;
  url?: string;
}

/** The options of a field that depend on the type of its panel. */
export interface Custom {
  drawStyle?: string;
  lineInterpolation?: string;
  lineWidth?: number;
  lineStyle?: { fill?: string };
  fillOpacity?: number;
  spanNulls?: boolean | number;
  stacking?: { mode?: string; group?: string | false };
  transform?: string;
  axisPlacement?: string;
  axisLabel?: string;
  axisSoftMin?: number;
  axisSoftMax?: number;
  scaleDistribution?: { type?: string };
  thresholdsStyle?: { mode?: string };
  hideFrom?: { legend?: boolean; viz?: boolean };
  "hideFrom.viz"?: boolean;
  hidden?: boolean;
  cellOptions?: { type?: string };
  displayMode?: string;
}

export interface FieldConfig {
  displayName?: string;
  unit?: string;
  decimals?: number | null;
  min?: number | null;
  max?: number | null;
  fieldMinMax?: boolean;
  noValue?: string;
  nullValueMode?: string;
  color?: { mode?: string; fixedColor?: string; seriesBy?: string };
  thresholds?: { mode?: string; steps?: { color: string; value?: number | null }[] };
  mappings?: Mapping[];
  links?: LinkSpec[];
  custom?: Custom;
  /** Only `singlestat` panels have these. */
  prefix?: string;
  postfix?: string;
}

export interface Matcher {
  id: string;
  options?: unknown;
}

export interface Override {
  matcher: Matcher;
  properties?: { id: string; value?: unknown }[];
}

export type Datasource = string | { type?: string; uid?: string } | null;

export interface Target {
  refId?: string;
  expr?: string;
  legendFormat?: string;
  format?: string;
  instant?: boolean;
  range?: boolean;
  interval?: string;
  intervalFactor?: number;
  hide?: boolean;
  datasource?: Datasource;
}

export interface Transformation {
  id: string;
  disabled?: boolean;
  filter?: Matcher;
  options?: object;
}

export interface PanelOptions {
  legend?: { showLegend?: boolean; displayMode?: string; placement?: string; calcs?: string[]; sortBy?: string; sortDesc?: boolean };
  tooltip?: { mode?: string };
  reduceOptions?: { calcs?: string[]; fields?: string; values?: boolean; limit?: number };
  orientation?: string;
  textMode?: string;
  colorMode?: string;
  graphMode?: string;
  sortBy?: { displayName: string; desc?: boolean }[];
  calculate?: boolean;
  yAxis?: { unit?: string };
  content?: string;
  mode?: string;
}

export interface Position {
  x: number;
  y: number;
  w: number;
  h: number;
}

export interface Panel {
  /** The name of an element that the layout refers to, but that the dashboard lacks. */
  missingElement?: string;
  type: string;
  title: string;
  gridPos: Position;
  description?: string;
  datasource?: Datasource;
  targets?: Target[];
  transformations?: Transformation[];
  fieldConfig?: { defaults?: FieldConfig; overrides?: Override[] };
  options?: PanelOptions;
  links?: LinkSpec[];
  interval?: string;
  maxDataPoints?: number;
  timeFrom?: string;
  timeShift?: string;
  hideTimeOverride?: boolean;
  repeat?: string;
  repeatDirection?: string;
  maxPerRow?: number;
  libraryPanel?: { name?: string };
  conditions?: ConditionGroup;
}

export interface DisplayCondition {
  kind: string;
  variable: string;
  operator: string;
  value: string;
}

/** Shows or hides a row, a tab or a panel of an automatic grid. */
export interface ConditionGroup {
  hides: boolean;
  needsAll: boolean;
  items: DisplayCondition[];
}

/** The unique names of the variables of rows and tabs, by the names that their queries use. */
export type VariableAliases = Record<string, string>;

export interface Row {
  /** Undefined if the row has no heading. */
  title?: string;
  isCollapsed: boolean;
  /** The siblings of a tab are tabs too. */
  isTab?: boolean;
  repeat?: string;
  conditions?: ConditionGroup;
  /** The variables that the row declares. */
  variableNames?: string[];
  aliases?: VariableAliases;
  /** Set if the panels flow through this many columns. */
  columns?: number;
  panels: Panel[];
  children?: Row[];
}

export interface VariableSpec {
  name: string;
  type: string;
  label?: string;
  /** 1 hides the label, and 2 the variable. */
  hide?: number;
  query?: string | { query?: string };
  datasource?: Datasource;
  regex?: string;
  sort?: number;
  multi?: boolean;
  includeAll?: boolean;
  allValue?: string | null;
  current?: { value?: string | string[] };
  auto?: boolean;
  auto_count?: number;
  auto_min?: string;
  filters?: unknown[];
  /** The values of a switch: on, and then off. */
  options?: { value?: string }[];
  staticOptions?: { text?: string; value?: string }[];
  staticOptionsOrder?: string;
  valuesFormat?: string;
  aliases?: VariableAliases;
  /** The variables for which the rows and tabs around this one are repeated. */
  repeats?: string[];
}

/** Thrown instead of computing something else than the dashboard asks for. */
export class Unsupported extends Error {
  constructor(feature: string) {
    super(`This needs ${feature}, which the viewer does not support.`);
  }
}

/** Looks up a name from a dashboard, which may be `constructor`. */
export const own = <T>(table: Record<string, T> | undefined, name: string) =>
  table && Object.hasOwn(table, name) ? table[name] : undefined;

export function supported<T>(table: Record<string, T>, name: string, kind: string): T {
  const found = own(table, name);
  if (found === undefined) throw new Unsupported(`the ${kind} "${name}"`);
  return found;
}

/** Reads `/pattern/flags`. A pattern without slashes must match the whole text. */
export function regexOf(text: string): RegExp {
  const [, pattern, flags] = /^\/(.*)\/([gimsu]*)$/s.exec(text) ?? [];
  return new RegExp(pattern ?? `^${text}$`, flags);
}

/** Old dashboards store numbers as text, and no number as null or as empty text. */
export function numberOf(value: unknown): number | undefined {
  const number = parseFloat(String(value));
  return Number.isFinite(number) ? number : undefined;
}
