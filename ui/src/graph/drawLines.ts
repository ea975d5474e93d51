import uPlot from "uplot";
import type { Exemplar, Range } from "../api/prometheus";
import { formatSeries, formatTime, formatValue } from "../lib/format";
import { timesOf, type Line } from "./lines";
import type { Drawing } from "./Plot";
import { logScale } from "./scale";
import { formatWithUnit, tickSteps } from "./units";

export interface Style {
  isStacked?: boolean;
  isLog?: boolean;
}

type Values = Line["values"];

/** A line with its heights on the axis. A stacked one fills the area from `bottoms` to `tops`. */
interface Band {
  line: Line;
  tops: Values;
  bottoms?: Values;
}

/** Stacks positive values upwards and negative ones downwards. */
function stack(lines: Line[]): Band[] {
  const [above, below]: [number[], number[]] = [[], []];
  return lines.map((line) => {
    const bottoms = line.values.map((value, index) => (value === null ? null : ((value < 0 ? below : above)[index] ?? 0)));
    const tops = line.values.map((value, index) =>
      value === null ? null : ((value < 0 ? below : above)[index] = (bottoms[index] ?? 0) + value),
    );
    return { line, tops, bottoms };
  });
}

/** Returns the samples without a neighbor, which a line would not show. */
function isolated(values: Values): number[] {
  const indexes = [];
  for (let i = 0; i < values.length; i++) {
    if (values[i] !== null && (values[i - 1] ?? null) === null && (values[i + 1] ?? null) === null) indexes.push(i);
  }
  return indexes;
}

function fillBands(plot: uPlot, bands: Band[]) {
  const { ctx, bbox } = plot;
  const xs = Array.from(plot.data[0], (time) => plot.valToPos(time, "x", true));
  const y = (height?: number | null) => Math.min(bbox.top + bbox.height, plot.valToPos(height ?? 0, "y", true));
  ctx.save();
  ctx.globalAlpha = 0.4;
  for (const { line, tops, bottoms } of bands) {
    if (!bottoms) continue;
    ctx.beginPath();
    // Each run of samples is one polygon: forwards along the top, and back along the bottom.
    for (let start = 0, end = 0; start < tops.length; start = ++end) {
      if (tops[start] === null) continue;
      ctx.moveTo(xs[start] ?? 0, y(bottoms[start]));
      for (; (tops[end] ?? null) !== null; end++) ctx.lineTo(xs[end] ?? 0, y(tops[end]));
      for (let index = end - 1; index > start; index--) ctx.lineTo(xs[index] ?? 0, y(bottoms[index]));
    }
    ctx.fillStyle = line.color;
    ctx.fill();
  }
  ctx.restore();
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

function describeNearest(plot: uPlot, bands: Band[], index: number, height: number): string | undefined {
  let [nearest, distance]: [Line | undefined, number] = [undefined, Infinity];
  for (const { line, tops, bottoms } of bands) {
    const top = tops[index] ?? NaN;
    const bottom = bottoms?.[index] ?? top;
    const away = Math.max(0, Math.min(top, bottom) - height, height - Math.max(top, bottom));
    if (away < distance) [nearest, distance] = [line, away];
  }
  if (!nearest) return undefined;
  const value = nearest.values[index] ?? NaN;
  const text = formatWithUnit(value, nearest.unit);
  return `${formatTime((plot.data[0][index] ?? 0) * 1000)}\n${nearest.name}\n${text === formatValue(value) ? value : `${text} (${value})`}`;
}

/** Uses plain digits where the short form would give several ticks the same text. */
function valueTicks(ticks: number[], unit: string): string[] {
  const short = ticks.map((tick) => formatWithUnit(tick, unit));
  return new Set(short).size === short.length ? short : ticks.map((tick) => String(Number(tick.toPrecision(13))));
}

/** `unit` is that of the axis. */
export function drawLines(lines: Line[], range: Range, exemplars: Exemplar[], unit: string, { isStacked, isLog }: Style): Drawing {
  const finite = exemplars.filter(({ value }) => Number.isFinite(Number(value)));
  const extra = finite.map(({ value }) => Number(value));
  let bands = isStacked ? stack(lines) : lines.map((line): Band => ({ line, tops: line.values }));
  const log = isLog ? logScale([extra, ...bands.map(({ tops }) => tops)], unit.startsWith("bytes")) : undefined;
  if (log) {
    const place = (values: Values) => values.map((value) => (value === null ? null : log.position(value)));
    bands = bands.map(({ line, tops, bottoms }) => ({ line, tops: place(tops), bottoms: bottoms && place(bottoms) }));
  }
  const marks = finite.map((exemplar) => ({
    exemplar,
    time: exemplar.timestamp,
    height: (log?.position ?? Number)(Number(exemplar.value)),
  }));
  const splits = [...(log?.ticks.keys() ?? [])];
  const included = isStacked ? [0, ...extra] : extra;
  return {
    data: [timesOf(range), ...bands.map(({ tops }) => tops)],
    series: lines.map(({ color, values }) => ({
      stroke: color,
      // Browsers draw lines of one pixel many times faster than wider ones.
      width: lines.length > 20 ? 1 / uPlot.pxRatio : 1.5,
      points: { show: false, size: 4, fill: color, filter: isolated(values) },
    })),
    yScale: {
      range: (_, min, max) =>
        log
          ? [splits[0] ?? 0, splits.at(-1) ?? 1]
          : uPlot.rangeNum(Math.min(min ?? 0, ...included), Math.max(max ?? 1, ...included), 0.1, true),
    },
    yAxis: {
      ...(log ? { splits } : tickSteps(unit) && { incrs: tickSteps(unit) }),
      values: (_, ticks) => valueTicks(log ? [...log.ticks.values()] : ticks, unit),
      size: (_, texts: string[] | null) => 24 + 7 * Math.max(3, ...(texts ?? []).map((text) => text.length)),
    },
    draw: (plot) => {
      fillBands(plot, bands);
      drawMarks(plot, marks);
    },
    describe: (plot, left, top) => {
      const near = marks.find(({ time, height }) => Math.hypot(plot.valToPos(time, "x") - left, plot.valToPos(height, "y") - top) < 6);
      return near
        ? `Exemplar ${formatSeries(near.exemplar.labels)}\n${near.exemplar.value}`
        : describeNearest(plot, bands, plot.posToIdx(left), plot.posToVal(top, "y"));
    },
  };
}
