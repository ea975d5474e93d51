import { formatValue } from "../lib/format";

/** The units that a user can choose, with their labels. Any base unit followed by `/s` is a unit too, and "" is a plain number. */
export const UNIT_LABELS: Record<string, string> = {
  none: "number",
  "/s": "per second",
  bytes: "bytes",
  "bytes/s": "bytes/s",
  bits: "bits",
  "bits/s": "bits/s",
  seconds: "seconds",
  milliseconds: "milliseconds",
  ratio: "ratio (0–1)",
  percent: "percent (0–100)",
};

const digits = (value: number) => (Math.abs(value) >= 1000 && Math.abs(value) < 1e4 ? String(Math.round(value)) : formatValue(value));

/** Formats with the largest of the units, given by ascending size, that the value reaches. Zero takes the unit of size 1. */
const scaled = (units: [number, string][]) => (value: number) => {
  const [size, symbol] = units.findLast(([size]) => (Math.abs(value) || 1) >= size * (1 - 1e-9)) ?? units[0] ?? [1, ""];
  return `${digits(value / size)} ${symbol}`;
};

const prefixed = (symbol: string, base = 1000, prefixes = ["", "k", "M", "G", "T", "P", "E"]) =>
  scaled(prefixes.map((prefix, power) => [base ** power, prefix + symbol]));

const seconds = scaled([
  [1e-9, "ns"],
  [1e-6, "µs"],
  [1e-3, "ms"],
  [1, "s"],
  [60, "min"],
  [3600, "h"],
  [86400, "d"],
]);

const FORMATS = new Map<string, (value: number) => string>([
  ["bytes", prefixed("B", 1024, ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"])],
  ["bits", prefixed("bit")],
  ["seconds", seconds],
  ["milliseconds", (value) => seconds(value / 1e3)],
  ["microseconds", (value) => seconds(value / 1e6)],
  ["nanoseconds", (value) => seconds(value / 1e9)],
  ["ratio", (value) => `${digits(value * 100)}%`],
  ["percent", (value) => `${digits(value)}%`],
  ["celsius", (value) => `${digits(value)} °C`],
  ["hertz", prefixed("Hz")],
  ["volts", prefixed("V")],
  ["amperes", prefixed("A")],
  ["watts", prefixed("W")],
  ["joules", prefixed("J")],
]);

export const isBaseUnit = (name: string) => FORMATS.has(name);

export function formatWithUnit(value: number, unit: string): string {
  if (!Number.isFinite(value)) return formatValue(value);
  // Seconds per second count what is busy, such as cores, so they are not scaled.
  if (unit === "seconds/s") return `${formatValue(value)} s/s`;
  const base = unit.replace(/\/s$/, "");
  return (FORMATS.get(base) ?? formatValue)(value) + (base === unit ? "" : "/s");
}

const decimal = (from: number, to: number) =>
  Array.from({ length: to - from }, (_, index) => [1, 2, 5].map((digit) => Number(`${digit}e${from + index}`))).flat();

/** The distances between ticks that give round numbers in a unit, unless the decimal ones do. */
export function tickSteps(unit: string): number[] | undefined {
  if (unit.startsWith("bytes")) return [...decimal(-12, 0), ...Array.from({ length: 80 }, (_, power) => 2 ** power)];
  if (unit !== "seconds") return undefined;
  const clock = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200];
  return [...decimal(-12, 0), ...clock, ...decimal(0, 12).map((days) => days * 86400)];
}
