import { display, styleFrames, type Display, type StyledField, type StyledFrame } from "../display";
import { rowsOf, type Cell } from "../frames";
import { reducer } from "../reducers";
import { regexOf, type Panel, type PanelOptions } from "../schema";

/** One value of a stat, a gauge or a bar gauge. */
export interface Reading extends Display {
  name: string;
  value: Cell;
  field: StyledField;
  frame: StyledFrame;
}

const ROWS_DEFAULT = 25;

/** Reduces each chosen field to one value, or with `values` takes each of its rows. */
export function readingsOf(frames: StyledFrame[], { calcs, fields, values, limit }: PanelOptions["reduceOptions"] = {}): Reading[] {
  const isChosen = ({ type, name, original = name }: StyledField) =>
    fields ? [name, original].some((one) => one === fields || regexOf(fields).test(one)) : type === "number";
  if (!values) {
    const { reduceField, isCount } = reducer(calcs ? (calcs[0] ?? "last") : "lastNotNull");
    return frames.flatMap((frame) =>
      frame.fields.filter(isChosen).map((field) => {
        const shown = isCount ? { ...field, config: { ...field.config, unit: "none" } } : field;
        const value = reduceField(field);
        return { ...display(shown, value), value, name: field.name, field, frame };
      }),
    );
  }
  const cells = frames.flatMap((frame) =>
    frame.fields.filter(isChosen).flatMap((field, _, { length }) =>
      rowsOf(frame)
        .slice(0, limit || ROWS_DEFAULT)
        .map((row) => {
          const labels = frame.fields.filter((other) => other.type === "string" && other !== field).map((other) => other.values[row]);
          const name = [...labels, ...(labels.length === 0 || length > 1 ? [field.name] : [])].join(" ");
          const value = field.values[row] ?? null;
          return { ...display(field, value), value, name, field, frame };
        }),
    ),
  );
  return cells.slice(0, limit || ROWS_DEFAULT);
}

/** Without data, a panel shows what its default mappings or its "No value" option make of null. */
export function displayOfNoData({ fieldConfig }: Panel): Display | undefined {
  const frames = styleFrames(
    [{ refId: "", fields: [{ name: "", type: "number", values: [] }] }],
    { fieldConfig: { defaults: fieldConfig?.defaults } },
    new Map(),
  );
  const shown = frames[0]?.fields.map((field) => display(field, null))[0];
  return shown?.text ? shown : undefined;
}
