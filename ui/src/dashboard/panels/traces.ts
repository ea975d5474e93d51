import type { Range } from "../../api/prometheus";
import type { Trace, Values } from "../../graph/bands";
import type { Axis } from "../../graph/drawLines";
import { timesOf } from "../../graph/lines";
import { colorAt, display, thresholdsOf, type StyledField, type StyledFrame } from "../display";
import type { Field, Frame } from "../frames";
import { gapValueOf, withGaps, type Timeline } from "../gaps";
import { reducer } from "../reducers";
import { numberOf } from "../schema";
import { formatUnit, isBinaryUnit, stepsOfUnit } from "../units";

export interface Curve {
  /** It has a cell for each step of its query, so the legend describes what is drawn. */
  field: StyledField;
  color: string;
  values: Values;
}

/** Puts values on the steps of a range. If their own query has a longer step, each value lasts that long. */
export function aligned({ timesMs, values }: Timeline, { request }: Field, range: Range): Values {
  const result: Values = timesOf(range).map(() => null);
  const index = (time: number) => Math.max(0, Math.floor((time - range.start) / range.step));
  values.forEach((value, row) => {
    const time = Number(timesMs[row]) / 1000;
    if (time === range.last) result.fill(typeof value === "number" ? value : null, -1);
    else if (typeof value === "number") result.fill(value, index(time), index(time + (request?.range ?? range).step));
  });
  return result;
}

function curveOf(frame: Frame, sparse: StyledField, range: Range): Curve {
  const { color, custom } = sparse.config;
  const timeline = withGaps(frame, sparse, gapValueOf(sparse.config));
  const field = { ...sparse, values: timeline.values };
  const values = aligned(timeline, field, range);
  if (custom?.transform === "constant") values.fill(values.find((value) => value !== null) ?? null);
  const ownColor = color && colorAt(field, Number(reducer(color.seriesBy || "last").reduce(field.values)));
  return { field, values, color: ownColor ?? field.paletteColor };
}

export const curvesOf = (frames: StyledFrame[], range: Range): Curve[] =>
  frames.flatMap((frame) => frame.fields.filter(({ type }) => type === "number").map((field) => curveOf(frame, field, range)));

function axisOf(field: StyledField, isFirst: boolean): Axis {
  const { min, max, custom = {} } = field.config;
  const { stacking, axisPlacement = "auto" } = custom;
  const isShare = stacking?.mode === "percent";
  const unit = isShare ? "percentunit" : field.config.unit;
  const startsAtZero = isShare || stacking?.mode === "normal" || custom.drawStyle === "bars";
  return {
    format: (value, decimals) => formatUnit(value, unit, decimals, field.timeZone),
    steps: stepsOfUnit(unit),
    isBinary: isBinaryUnit(unit),
    isLog: /log$/.test(custom.scaleDistribution?.type ?? ""),
    ...(isShare ? { max: 1 } : { min: numberOf(min), max: numberOf(max) }),
    included: [custom.axisSoftMin, custom.axisSoftMax, startsAtZero ? 0 : null].flatMap((value) => numberOf(value) ?? []),
    thresholds: (custom.thresholdsStyle?.mode ?? "off") === "off" ? [] : thresholdsOf(field).slice(1),
    label: custom.axisLabel,
    isRight: axisPlacement === "right" || (axisPlacement === "auto" && !isFirst),
    isHidden: axisPlacement === "hidden",
  };
}

/** Curves share an axis if they agree in their unit and its options. */
export function tracesOf(curves: Curve[]): { traces: Trace[]; axes: Axis[] } {
  const [axes, keys]: [Axis[], string[]] = [[], []];
  const traces = curves.map(({ field, color, values }): Trace => {
    const { unit, min, max, custom = {} } = field.config;
    const { stacking, drawStyle } = custom;
    const isShare = stacking?.mode === "percent";
    const key = JSON.stringify([unit, min, max, isShare, custom.axisPlacement === "right", custom.scaleDistribution?.type]);
    if (!keys.includes(key)) axes.push(axisOf(field, keys.push(key) === 1));
    const opacity = (custom.fillOpacity ?? 0) / 100;
    return {
      name: field.name,
      color,
      values,
      format: (value) => display(field, value).text,
      axis: keys.indexOf(key),
      stack: isShare || stacking?.mode === "normal" ? String(stacking.group ?? "A") : undefined,
      isShare,
      isMirrored: custom.transform === "negative-Y",
      shape: drawStyle === "bars" || drawStyle === "points" ? drawStyle : custom.lineInterpolation?.startsWith("step") ? "steps" : "line",
      width: numberOf(custom.lineWidth),
      isDashed: (custom.lineStyle?.fill ?? "solid") !== "solid",
      spansGaps: custom.spanNulls === true,
      fill: drawStyle === "points" ? 0 : drawStyle === "bars" ? Math.max(0.6, opacity) : opacity,
    };
  });
  return { traces, axes };
}
