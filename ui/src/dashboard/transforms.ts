import { sorted } from "../lib/sort";
import { groupBy, join, keyOf, merge, pickRows } from "./combine";
import { fieldNamed, hasLegend, rowsOf, timeField, type Cell, type Field, type Frame } from "./frames";
import { interpolate, type Scope } from "./interpolate";
import { reducer } from "./reducers";
import { own, regexOf, supported, Unsupported, type Transformation } from "./schema";

const each =
  <O>(change: (frame: Frame, options: O) => Field[]) =>
  (frames: Frame[], options: O) =>
    frames.map((frame) => ({ ...frame, fields: change(frame, options) }));

const renamed = (field: Field, name?: string): Field =>
  name && name !== field.name ? { ...field, name, original: field.original ?? field.name } : field;

const column = (name: string, values: Cell[]): Field => ({
  name,
  values,
  type: values.some((cell) => typeof cell === "string") ? "string" : "number",
});

const isListed = ({ name, original }: Field, names: string[] = []) => names.includes(name) || names.includes(original ?? name);

interface Organize {
  excludeByName?: Record<string, boolean>;
  includeByName?: Record<string, boolean>;
  indexByName?: Record<string, number>;
  renameByName?: Record<string, string>;
}

function organize({ fields }: Frame, { excludeByName, includeByName, indexByName, renameByName }: Organize): Field[] {
  const [excluded, included] = [excludeByName, includeByName].map((flags) => Object.keys(flags ?? {}).filter((name) => flags?.[name]));
  const kept = fields.filter((field) => !isListed(field, excluded) && (!included?.length || isListed(field, included)));
  return sorted(kept, ({ name }) => own(indexByName, name)).map((field) => renamed(field, own(renameByName, field.name)));
}

type Names = { names?: string[]; pattern?: string };

function filterFields({ fields }: Frame, { include, exclude }: { include?: Names; exclude?: Names }): Field[] {
  const matches = (field: Field, { names, pattern }: Names = {}) =>
    isListed(field, names) || (!!pattern && regexOf(pattern).test(field.name));
  return fields.filter((field) => !matches(field, exclude) && (!(include?.names?.length || include?.pattern) || matches(field, include)));
}

function labelsToFields(
  { fields }: Frame,
  { mode, keepLabels, valueLabel }: { mode?: string; keepLabels?: string[]; valueLabel?: string },
): Field[] {
  if (mode === "rows") throw new Unsupported("labels as rows");
  return fields.flatMap(({ labels, ...field }) => {
    if (!labels) return [field];
    const kept = Object.entries(labels).filter(([name]) => name !== valueLabel && (!keepLabels || keepLabels.includes(name)));
    const name = own(labels, valueLabel ?? "") ?? (hasLegend(field.request) ? field.name : field.original);
    return [
      renamed(field, name),
      ...kept.map(([label, value]) =>
        column(
          label,
          field.values.map(() => value),
        ),
      ),
    ];
  });
}

type Operand = string | { fixed?: string; matcher?: { id: string; options: string } };

interface Calculation {
  mode?: string;
  alias?: string;
  replaceFields?: boolean;
  reduce?: { reducer?: string; include?: string[] };
  binary?: { left?: Operand; operator?: string; right?: Operand };
}

const OPERATORS: Record<string, (a: number, b: number) => number> = {
  "+": (a, b) => a + b,
  "-": (a, b) => a - b,
  "*": (a, b) => a * b,
  "/": (a, b) => a / b,
};

function operandOf(frame: Frame, operand: Operand = "") {
  if (typeof operand !== "string" && operand.matcher && operand.matcher.id !== "byName")
    throw new Unsupported("a calculation on all fields");
  const name = typeof operand === "string" ? operand : (operand.matcher?.options ?? operand.fixed ?? "");
  const constant = name === "" || Number.isNaN(Number(name)) ? null : Number(name);
  return { name, values: fieldNamed(frame, name)?.values ?? rowsOf(frame).map(() => constant) };
}

const CALCULATIONS: Record<string, (frame: Frame, options: Calculation) => Field> = {
  reduceRow(frame, { reduce: { reducer: id = "sum", include } = {} }) {
    const { title, reduce } = reducer(id);
    const inputs = frame.fields.filter((field) => (include?.length ? isListed(field, include) : field.type === "number"));
    return column(
      title,
      rowsOf(frame).map((row) => reduce(inputs.map(({ values }) => values[row] ?? null))),
    );
  },
  binary(frame, { binary: { left, operator = "+", right } = {} }) {
    const [a, b, apply] = [operandOf(frame, left), operandOf(frame, right), supported(OPERATORS, operator, "operator")];
    const values = a.values.map((cell, row) =>
      cell === null || b.values[row] === null ? null : apply(Number(cell), Number(b.values[row])),
    );
    return column(`${a.name} ${operator} ${b.name}`, values);
  },
};

function calculateField(frames: Frame[], options: Calculation): Frame[] {
  const calculate = supported(CALCULATIONS, options.mode ?? "reduceRow", "calculation mode");
  const areSeries = frames.every((frame) => timeField(frame) && frame.fields.every(({ type }) => type !== "string"));
  return (areSeries ? join(frames) : frames).map((frame) => {
    const field = { ...calculate(frame, options), request: frame.fields.find(({ request }) => request)?.request };
    const kept = frame.fields.filter(({ type }) => !options.replaceFields || type === "time");
    return { ...frame, fields: [...kept, { ...field, name: options.alias || field.name }] };
  });
}

function group(frame: Frame, { fields }: { fields?: Record<string, { operation?: string; aggregations?: string[] }> }): Field[] {
  const having = (operation: string) => frame.fields.filter(({ name }) => own(fields, name)?.operation === operation);
  const keys = having("groupby");
  if (keys.length === 0) throw new Error("The result has none of the fields to group by.");
  const groups = [...groupBy(rowsOf(frame), (row) => keyOf(keys, row)).values()];
  const aggregate = ({ values }: Field, id: string) => groups.map((rows) => reducer(id).reduce(rows.map((row) => values[row] ?? null)));
  return [
    ...keys.map((field) => ({ ...field, values: aggregate(field, "first") })),
    ...having("aggregate").flatMap((field) =>
      (own(fields, field.name)?.aggregations ?? []).map((id) => column(`${field.name} (${id})`, aggregate(field, id))),
    ),
  ];
}

function reduce(frames: Frame[], options: { reducers?: string[]; mode?: string; labelsToFields?: boolean }): Frame[] {
  const reducers = (options.reducers ?? ["max"]).map(reducer);
  if (options.mode === "reduceFields") {
    const reduced = (field: Field) =>
      reducers.map(({ title, reduceField }) =>
        renamed({ ...field, hasEnded: false, values: [reduceField(field)] }, reducers.length > 1 ? `${field.name} ${title}` : ""),
      );
    return frames.map((frame) => ({ ...frame, fields: frame.fields.filter(({ type }) => type !== "time").flatMap(reduced) }));
  }
  const inputs = frames.flatMap(({ fields }) => fields.filter(({ type }) => type === "number"));
  const names = options.labelsToFields ? [...new Set(inputs.flatMap(({ labels }) => Object.keys(labels ?? {})))] : [];
  const of = (name: string, cell: (field: Field) => Cell) => column(name, inputs.map(cell));
  const fields = [
    of("Field", ({ name }) => name),
    ...names.map((name) => of(name, ({ labels }) => own(labels, name) ?? "")),
    ...reducers.map(({ title, reduceField }) => of(title, reduceField)),
  ];
  return [{ refId: "", fields }];
}

function seriesToRows(frames: Frame[]): Frame[] {
  const samples = frames.flatMap((frame) => {
    const times = timeField(frame)?.values ?? [];
    return frame.fields.flatMap(({ type, name, values }) =>
      type === "number" ? values.map((value, row) => ({ Time: times[row] ?? null, Metric: name, Value: value })) : [],
    );
  });
  samples.sort((a, b) => Number(b.Time) - Number(a.Time));
  const of = (name: "Time" | "Metric" | "Value") =>
    column(
      name,
      samples.map((sample) => sample[name]),
    );
  return [{ refId: "", fields: [{ ...of("Time"), type: "time" }, of("Metric"), of("Value")] }];
}

const isEqual = (cell: Cell, value: unknown) => cell === (typeof cell === "number" ? Number(value) : String(value));

const CONDITIONS: Record<string, (cell: Cell, value: unknown) => boolean> = {
  isNull: (cell) => cell === null,
  isNotNull: (cell) => cell !== null,
  equal: isEqual,
  notEqual: (cell, value) => !isEqual(cell, value),
  greater: (cell, value) => Number(cell ?? NaN) > Number(value),
  greaterOrEqual: (cell, value) => Number(cell ?? NaN) >= Number(value),
  lower: (cell, value) => Number(cell ?? NaN) < Number(value),
  lowerOrEqual: (cell, value) => Number(cell ?? NaN) <= Number(value),
  regex: (cell, value) => new RegExp(String(value)).test(String(cell ?? "")),
};

type Filter = { fieldName: string; config: { id: string; options?: { value?: unknown } } };

function filterRows(frame: Frame, { type, match, filters = [] }: { type?: string; match?: string; filters?: Filter[] }): Field[] {
  const tests = filters.map(({ fieldName, config }) => {
    const [field, holds] = [fieldNamed(frame, fieldName), supported(CONDITIONS, config.id, "condition")];
    return (row: number) => holds(field?.values[row] ?? null, config.options?.value);
  });
  const isKept = (row: number) => tests[match === "all" ? "every" : "some"]((test) => test(row)) !== (type === "exclude");
  return tests.length > 0 ? pickRows(frame, rowsOf(frame).filter(isKept)).fields : frame.fields;
}

function sortRows(frame: Frame, { sort: [by] = [] }: { sort?: { field: string; desc?: boolean }[] }): Field[] {
  const values = fieldNamed(frame, by?.field)?.values;
  return pickRows(
    frame,
    sorted(rowsOf(frame), (row) => values?.[row] ?? undefined, by?.desc),
  ).fields;
}

function convertTypes(
  { fields }: Frame,
  { conversions = [] }: { conversions?: { targetField: string; destinationType: string }[] },
): Field[] {
  return fields.map((field) => {
    const type = conversions.find(({ targetField }) => isListed(field, [targetField]))?.destinationType;
    if (!type) return field;
    if (field.type === "time" || (type !== "number" && type !== "string"))
      throw new Unsupported(`a conversion from ${field.type} to ${type}`);
    return {
      ...field,
      type,
      values: field.values.map((cell) => (cell === null || cell === "" ? null : type === "number" ? Number(cell) : String(cell))),
    };
  });
}

const hasRefId = ({ refId }: Frame, pattern: string) => regexOf(pattern.startsWith("/") ? pattern : `(?:${pattern})`).test(refId);

const TRANSFORMATIONS: Record<string, (frames: Frame[], options: object) => Frame[]> = {
  calculateField,
  convertFieldType: each(convertTypes),
  filterByRefId: (frames, { include }: { include?: string }) => frames.filter((frame) => !include || hasRefId(frame, include)),
  filterByValue: each(filterRows),
  filterFieldsByName: each(filterFields),
  groupBy: each(group),
  joinByField: join,
  labelsToFields: each(labelsToFields),
  limit: each(
    (frame, { limitField = 10 }: { limitField?: number }) =>
      pickRows(frame, limitField < 0 ? rowsOf(frame).slice(limitField) : rowsOf(frame).slice(0, limitField)).fields,
  ),
  merge,
  organize: each(organize),
  reduce,
  renameByRegex: each(({ fields }, { regex = "(.*)", renamePattern = "$1" }: { regex?: string; renamePattern?: string }) =>
    fields.map((field) => renamed(field, field.name.replace(regexOf(regex), renamePattern))),
  ),
  seriesToColumns: join,
  seriesToRows,
  sortBy: each(sortRows),
};

export function transform(input: Frame[], transformations: Transformation[], scope: Scope): Frame[] {
  const withVariables = (_: string, value: unknown) => (typeof value === "string" ? interpolate(value, scope) : (value ?? undefined));
  return transformations
    .filter(({ disabled }) => !disabled)
    .reduce((frames, { id, filter, options }) => {
      const apply = supported(TRANSFORMATIONS, id, "transformation");
      if (filter && filter.id !== "byRefId") throw new Unsupported(`the transformation filter "${filter.id}"`);
      const isChosen = (frame: Frame) => !filter?.options || hasRefId(frame, String(filter.options));
      const changed = apply(frames.filter(isChosen), JSON.parse(JSON.stringify(options ?? {}), withVariables) as object);
      return [...changed, ...frames.filter((frame) => !isChosen(frame))].filter(({ fields }) => fields[0]?.values.length);
    }, input);
}
