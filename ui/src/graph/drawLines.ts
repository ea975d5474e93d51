import uPlot from "uplot";
import type { Exemplar, Range } from "../api/prometheus";
import { formatSeries, formatTime } from "../lib/format";
import { bandsOf, type Band, type Trace, type Values } from "./bands";
import { timesOf } from "./lines";
import { scaleKey, type Drawing } from "./Plot";
import { logScale, type LogScale } from "./scale";

export interface Axis {
  /** Gets `decimals` if the usual ones would give several ticks the same text. */
  format: (value: number, decimals?: number) => string;
  /** The distances that ticks may have. */
  steps?: number[];
  isLog?: boolean;
  isBinary?: boolean;
  min?: number;
  max?: number;
  /** Values that the axis covers even if no line reaches them. */
  included?: number[];
  thresholds?: { value: number; color?: string }[];
  label?: string;
  isRight?: boolean;
  isHidden?: boolean;
}

const TOOLTIP_LINES_MAX = 12;

/** Returns the samples without a neighbor, which a line would not show. */
function isolated(values: Values): number[] {
  const indexes = [];
  for (let i = 0; i < values.length; i++) {
    if (values[i] !== null && (values[i - 1] ?? null) === null && (values[i + 1] ?? null) === null) indexes.push(i);
  }
  return indexes;
}

function fillBand(plot: uPlot, xs: number[], { trace, tops, bottoms }: Band) {
  const { ctx, bbox } = plot;
  const scale = scaleKey(trace.axis);
  const y = (height?: number | null) => Math.min(bbox.top + bbox.height, plot.valToPos(height ?? 0, scale, true));
  const lineTo = (index: number, height?: number | null) => ctx.lineTo(xs[index] ?? 0, y(height));
  ctx.beginPath();
  if (trace.shape === "bars") {
    const width = Math.max(1, (0.7 * bbox.width) / xs.length);
    tops.forEach((top, index) => top !== null && ctx.rect((xs[index] ?? 0) - width / 2, y(top), width, y(bottoms?.[index]) - y(top)));
  } else {
    // Each run of samples is one polygon: forwards along the top, and back along the bottom.
    for (let start = 0, end = 0; start < tops.length; start = ++end) {
      if (tops[start] === null) continue;
      ctx.moveTo(xs[start] ?? 0, y(bottoms?.[start]));
      for (; (tops[end] ?? null) !== null; end++) {
        if (trace.shape === "steps" && end > start) lineTo(end, tops[end - 1]);
        lineTo(end, tops[end]);
      }
      for (let index = end - 1; index > start; index--) {
        lineTo(index, bottoms?.[index]);
        if (trace.shape === "steps") lineTo(index, bottoms?.[index - 1]);
      }
    }
  }
  [ctx.globalAlpha, ctx.fillStyle] = [trace.fill ?? 0, trace.color];
  ctx.fill();
}

function drawMarks(plot: uPlot, marks: { time: number; height: number }[]) {
  const { ctx } = plot;
  const size = 4 * uPlot.pxRatio;
  ctx.fillStyle = "#f08c00";
  for (const { time, height } of marks) {
    const [x, y] = [plot.valToPos(time, "x", true), plot.valToPos(height, "y", true)];
    ctx.fill(new Path2D(`M${x} ${y - size}l${size} ${size}l${-size} ${size}l${-size} ${-size}z`));
  }
}

function describeNearest(
  plot: uPlot,
  bands: Band[],
  index: number,
  cursor: number,
  listsAll?: boolean,
  timeZone?: string,
): string | undefined {
  const present = bands.flatMap(({ trace, tops, bottoms }) => {
    const [height, top] = [plot.posToVal(cursor, scaleKey(trace.axis)), tops[index] ?? NaN];
    const bottom = bottoms?.[index] ?? top;
    const closest = Math.min(Math.max(height, Math.min(top, bottom)), Math.max(top, bottom));
    const away = Math.abs(plot.valToPos(closest, scaleKey(trace.axis)) - cursor);
    return Number.isNaN(top) ? [] : [{ trace, away, value: trace.values[index] ?? NaN }];
  });
  const near = present.sort((a, b) => a.away - b.away).slice(0, TOOLTIP_LINES_MAX);
  const [nearest, time] = [near[0], formatTime((plot.data[0][index] ?? 0) * 1000, timeZone)];
  if (!nearest) return undefined;
  if (!listsAll) return `${time}\n${nearest.trace.name}\n${nearest.trace.format(nearest.value)}`;
  const lines = near
    .sort((a, b) => b.value - a.value)
    .map((one) => `${one === nearest ? "▸" : " "} ${one.trace.name}: ${one.trace.format(one.value)}`);
  return [time, ...lines, ...(present.length > near.length ? [`  and ${present.length - near.length} more`] : [])].join("\n");
}

/** Uses plain digits where the short form would give several ticks the same text. */
function valueTicks(ticks: number[], { format }: Axis): string[] {
  const forms = [undefined, 1, 2, 3, 4].map((decimals) => ticks.map((tick) => format(tick, decimals)));
  return forms.find((texts) => new Set(texts).size === texts.length) ?? ticks.map((tick) => String(Number(tick.toPrecision(13))));
}

function layOut(axis: Axis, extra: number[], log?: LogScale): Drawing["yAxes"][number] {
  const splits = [...(log?.ticks.keys() ?? [])];
  const included = [...extra, ...(axis.included ?? []), axis.min, axis.max].filter((value) => value !== undefined);
  return {
    range: (_, min, max) => {
      if (log) return [splits[0] ?? 0, splits.at(-1) ?? 1];
      const [lowest, highest] = [Math.min(min ?? 0, ...included), Math.max(max ?? 1, ...included)];
      const [low, high] = lowest === 0 && highest === 0 ? [0, 1] : uPlot.rangeNum(lowest, highest, 0.1, true);
      return [axis.min ?? low, axis.max ?? high];
    },
    ...(log ? { splits } : axis.steps && { incrs: axis.steps }),
    ...(axis.label && { label: axis.label, labelSize: 16, labelFont: "12px sans-serif" }),
    show: !axis.isHidden,
    side: axis.isRight ? 1 : 3,
    values: (_, ticks) => valueTicks(log ? [...log.ticks.values()] : ticks, axis),
    size: (_, texts: string[] | null) => 24 + 7 * Math.max(3, ...(texts ?? []).map((text) => text.length)),
  };
}

function seriesOf({ color, values, axis, shape, width = 1.5, isDashed, spansGaps }: Trace, count: number): uPlot.Series {
  return {
    scale: scaleKey(axis),
    stroke: color,
    // Browsers draw lines of one pixel many times faster than wider ones.
    width: count > 20 ? 1 / uPlot.pxRatio : width,
    dash: isDashed ? [8, 6] : [],
    spanGaps: spansGaps,
    ...(shape === "steps" && { paths: uPlot.paths.stepped?.({ align: 1 }) }),
    ...((shape === "bars" || shape === "points") && { paths: () => null }),
    points: { show: shape === "points", size: 4, fill: color, filter: shape === "bars" || shape === "points" ? null : isolated(values) },
  };
}

/** Exemplars use the first axis. With `listsAll`, the tooltip has more than the nearest line. */
export function drawLines(
  traces: Trace[],
  range: Range,
  axes: Axis[],
  { exemplars = [], listsAll }: { exemplars?: Exemplar[]; listsAll?: boolean },
): Drawing {
  const finite = exemplars.filter(({ value }) => Number.isFinite(Number(value)));
  const extra = finite.map(({ value }) => Number(value));
  const linear = bandsOf(traces);
  const topsOn = (axis: number) => linear.filter(({ trace }) => trace.axis === axis).map(({ tops }) => tops);
  const logs = axes.map(({ isLog, isBinary }, axis) => (isLog ? logScale([extra, ...topsOn(axis)], isBinary) : undefined));
  const heightOf = (value: number, axis: number) => logs[axis]?.position(value) ?? value;
  const bands = linear.map(({ trace, tops, bottoms }) => {
    const place = (values: Values) => (logs[trace.axis] ? values.map((value) => value && heightOf(value, trace.axis)) : values);
    return { trace, tops: place(tops), bottoms: bottoms && place(bottoms) };
  });
  const marks = finite.map((exemplar) => ({ exemplar, time: exemplar.timestamp, height: heightOf(Number(exemplar.value), 0) }));
  return {
    data: [timesOf(range), ...bands.map(({ tops }) => tops)],
    series: traces.map((trace) => seriesOf(trace, traces.length)),
    yAxes: axes.map((axis, index) => layOut(axis, extra, logs[index])),
    draw: (plot) => {
      const { ctx, bbox } = plot;
      const xs = Array.from(plot.data[0], (time) => plot.valToPos(time, "x", true));
      ctx.save();
      ctx.clip(new Path2D(`M${bbox.left} ${bbox.top}h${bbox.width}v${bbox.height}h${-bbox.width}z`));
      axes.forEach(({ thresholds = [] }, axis) => {
        for (const { value, color = "gray" } of thresholds) {
          ctx.fillStyle = color;
          ctx.fillRect(bbox.left, plot.valToPos(heightOf(value, axis), scaleKey(axis), true), bbox.width, uPlot.pxRatio);
        }
      });
      ctx.globalCompositeOperation = "destination-over";
      for (const band of bands) if (band.trace.fill) fillBand(plot, xs, band);
      ctx.restore();
      drawMarks(plot, marks);
    },
    describe: (plot, left, top, timeZone) => {
      const near = marks.find(({ time, height }) => Math.hypot(plot.valToPos(time, "x") - left, plot.valToPos(height, "y") - top) < 6);
      return near
        ? `Exemplar ${formatSeries(near.exemplar.labels)}\n${near.exemplar.value}`
        : describeNearest(plot, bands, plot.posToIdx(left), top, listsAll, timeZone);
    },
  };
}
