import { attempt } from "../../lib/attempt";
import { display, styleFrames, type Display, type StyledField, type StyledFrame } from "../display";
import { rowsOf, type Cell } from "../frames";
import { withGaps } from "../gaps";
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

/** Applies "null as zero" to a time series. The first and the last value remain those of samples. */
function withZeros(frame: StyledFrame, field: StyledField, calculation: string): StyledField {
  if (field.config.nullValueMode !== "null as zero" || field.type !== "number" || /^(first|last|current)/.test(calculation)) return field;
  const timeline = attempt(() => withGaps(frame, field, 0));
  return timeline instanceof Error ? field : { ...field, values: timeline.values };
}

/** Reduces each chosen field to one value, or with `values` takes each of its rows. */
export function readingsOf(frames: StyledFrame[], { calcs, fields, values, limit }: PanelOptions["reduceOptions"] = {}): Reading[] {
  const isChosen = ({ type, name, original = name }: StyledField) =>
    fields ? [name, original].some((one) => one === fields || regexOf(fields).test(one)) : type === "number";
  if (!values) {
    const calculation = calcs ? (calcs[0] ?? "last") : "lastNotNull";
    const { reduceField, isCount } = reducer(calculation);
    return frames.flatMap((frame) =>
      frame.fields.filter(isChosen).map((field) => {
        const shown = isCount ? { ...field, config: { ...field.config, unit: "none" } } : field;
        const value = reduceField(withZeros(frame, field, calculation));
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
