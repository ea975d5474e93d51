import type { Cell, Field } from "./frames";
import { supported } from "./schema";

type Reduce = (cells: Cell[]) => Cell;

const isPresent = (cell: Cell) => cell !== null && !Number.isNaN(cell);

/** Skips nulls and NaN. Without a number, the result is null. */
const numeric =
  (reduce: (values: number[]) => number): Reduce =>
  (cells) => {
    const values = cells.filter((cell): cell is number => typeof cell === "number" && isPresent(cell));
    return values.length > 0 ? reduce(values) : null;
  };

const counting =
  (count: (cells: Cell[]) => number): Reduce =>
  (cells) =>
    count(cells.filter((cell) => cell !== null));

const sum = (values: number[]) => values.reduce((a, b) => a + b, 0);
const mean = (values: number[]) => sum(values) / values.length;
const min = (values: number[]) => values.reduce((a, b) => Math.min(a, b));
const max = (values: number[]) => values.reduce((a, b) => Math.max(a, b));
const median = (values: number[]) => mean(values.sort((a, b) => a - b).slice((values.length - 1) >> 1, (values.length >> 1) + 1));

function variance(values: number[]): number {
  const center = mean(values);
  return mean(values.map((value) => (value - center) ** 2));
}

/** The increase of a counter. After a reset it has counted from zero. */
const increase = (values: number[]) =>
  sum(values.slice(1).map((value, index) => (value < (values[index] ?? 0) ? value : value - (values[index] ?? 0))));

/** Dashboards refer to the titles too, as names of columns. */
const REDUCERS: Record<string, [title: string, Reduce]> = {
  last: ["Last", (cells) => cells.at(-1) ?? null],
  lastNotNull: ["Last *", (cells) => cells.findLast(isPresent) ?? null],
  first: ["First", (cells) => cells[0] ?? null],
  firstNotNull: ["First *", (cells) => cells.find(isPresent) ?? null],
  min: ["Min", numeric(min)],
  max: ["Max", numeric(max)],
  mean: ["Mean", numeric(mean)],
  median: ["Median", numeric(median)],
  sum: ["Total", numeric(sum)],
  range: ["Range", numeric((values) => max(values) - min(values))],
  diff: ["Difference", numeric((values) => (values.at(-1) ?? 0) - (values[0] ?? 0))],
  delta: ["Delta", numeric(increase)],
  variance: ["Variance", numeric(variance)],
  stdDev: ["StdDev", numeric((values) => Math.sqrt(variance(values)))],
  count: ["Count", counting((cells) => cells.length)],
  distinctCount: ["Distinct count", counting((cells) => new Set(cells).size)],
  changeCount: ["Change count", counting((cells) => cells.slice(1).filter((cell, index) => !Object.is(cell, cells[index])).length)],
};

const OLD_NAMES = new Map(Object.entries({ avg: "mean", current: "lastNotNull", total: "sum" }));

export function reducer(id: string) {
  const [title, reduce] = supported(REDUCERS, OLD_NAMES.get(id) ?? id, "calculation");
  const reduceField = ({ values, hasEnded }: Field) => (id === "last" && hasEnded ? null : reduce(values));
  return { title, reduce, reduceField, isCount: /count$/i.test(id) };
}
