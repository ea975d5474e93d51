import type { Range, Series } from "../api/prometheus";
import { serverNowMs } from "../lib/clock";
import { formatSeries, parseValue, type Labels } from "../lib/format";

/** The result of one query. */
export interface Group {
  /** Tells the queries of a graph apart. Empty if there is only one. */
  letter: string;
  unit: string;
  series: Series[];
}

export interface Line {
  name: string;
  /** The name without the labels that all series of the query have. */
  shortName: string;
  color: string;
  unit: string;
  /** A value for each step. It is null where there is no sample, and for NaN and infinity. */
  values: (number | null)[];
  /** Undefined if the series has ended. */
  last?: number;
  min: number;
  max: number;
}

/** Times have milliseconds. */
const TOLERANCE = 0.0005;

export const endOf = ({ end, last = end }: Range) => last;

export function timesOf({ start, end, step, last }: Range): number[] {
  const steps = Array.from({ length: Math.round((end - start) / step) + 1 }, (_, i) => start + i * step);
  return last === undefined ? steps : [...steps, last];
}

export const indexOf = (time: number, { start, end, step }: Range) =>
  Math.round((Math.min(time, end) - start) / step) + Number(time > end + TOLERANCE);

/** Whether a series whose newest sample is at `newest` lacks the last point of a range. Points after `now` do not count. */
export const hasEnded = (newest: number, { end, step, last = Infinity }: Range, now = end) =>
  last <= now ? newest + TOLERANCE < last : newest + step < Math.min(end, now) + TOLERANCE;

export const paletteColor = (index: number) => `oklch(${62 + (index % 3) * 5}% 0.17 ${(255 + index * 137.5) % 360})`;

export const withLetter = (letter: string, text: string) => (letter ? `${letter}: ${text}` : text);

/** A click in a legend shows a line alone, or all lines again. With Ctrl it adds or removes the line. */
export function selectionAfterClick(selected: string[], name: string, click: { ctrlKey: boolean; metaKey: boolean }): string[] {
  const others = selected.filter((other) => other !== name);
  if (click.ctrlKey || click.metaKey) return selected.includes(name) ? others : [...others, name];
  return selected.includes(name) && others.length === 0 ? [] : [name];
}

/** Returns the labels that all series have. A single series has none, so that it keeps a name. */
export function commonLabels([first, ...others]: Series[]): Labels {
  const pairs = first && others.length > 0 ? Object.entries(first.metric) : [];
  return Object.fromEntries(pairs.filter(([name, value]) => others.every(({ metric }) => metric[name] === value)));
}

/** Aligns a series to the steps of the range. A native histogram is drawn as its count. The minimum and maximum ignore NaN. */
function align({ values = [], histograms = [] }: Series, range: Range, length: number) {
  const line = { values: new Array<number | null>(length).fill(null), last: NaN, min: NaN, max: NaN };
  let newest = -Infinity;
  const put = (time: number, text: string) => {
    const [position, value] = [indexOf(time, range), parseValue(text)];
    if (position >= 0 && position < length && Number.isFinite(value)) line.values[position] = value;
    if (time > newest) [newest, line.last] = [time, value];
    if (value < line.min || Number.isNaN(line.min)) line.min = value;
    if (value > line.max || Number.isNaN(line.max)) line.max = value;
  };
  for (const [time, value] of values) put(time, value);
  for (const [time, { count }] of histograms) put(time, count);
  return { ...line, last: hasEnded(newest, range, serverNowMs() / 1000) ? undefined : line.last };
}

export function linesOf(groups: Group[], range: Range): Line[] {
  const length = timesOf(range).length;
  const lines = groups.flatMap(({ letter, unit, series }) => {
    const common = commonLabels(series);
    return series.map((one) => {
      const own = Object.fromEntries(Object.entries(one.metric).filter(([name]) => !Object.hasOwn(common, name)));
      const [name, shortName] = [withLetter(letter, formatSeries(one.metric)), withLetter(letter, formatSeries(own))];
      return { name, shortName, unit, ...align(one, range, length) };
    });
  });
  return lines.map((line, index) => ({ ...line, color: paletteColor(index) }));
}
