import { tickSteps } from "../graph/units";
import { serverNowMs } from "../lib/clock";
import { formatTime, formatValue } from "../lib/format";
import { own } from "./schema";

type Format = (value: number, decimals?: number) => string;
type Ladder = [size: number, suffix: string][];

/** Without `decimals`, a number has three significant digits, or all of its integer part. */
const digits: Format = (value, decimals) =>
  decimals === undefined
    ? String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(3)))
    : value.toFixed(Math.min(20, Math.max(0, decimals))).replace(/^-(?=[0.]+$)/, "");

const suffixed =
  (suffix: string): Format =>
  (value, decimals) =>
    digits(value, decimals) + suffix;

/** An availability of 99.996% must not read as 100%. */
const percent: Format = (value, decimals) => {
  if (decimals !== undefined || value < 99.9 || value >= 100) return `${digits(value, decimals)}%`;
  return `${[2, 3, 4, 5, 6].map((places) => Number(value.toFixed(places))).find((rounded) => rounded < 100) ?? 100}%`;
};

/** Uses the largest size that a value reaches. `unit` is the size in which values are given. */
const scaled =
  (ladder: Ladder, unit = 1): Format =>
  (value, decimals) => {
    const [size, suffix] = ladder.findLast(([size]) => (Math.abs(value) || 1) * unit >= size * (1 - 1e-9)) ?? ladder[0] ?? [1, ""];
    return digits((value * unit) / size, decimals) + suffix;
  };

const powers = (base: number, suffixes: string[], first = 0): Ladder => suffixes.map((suffix, index) => [base ** (index + first), suffix]);
const LARGE = ["", "k", "M", "G", "T", "P", "E"];
const prefixed = (prefixes: string[], symbol: string) => prefixes.map((prefix) => ` ${prefix}${symbol}`);
const decimal = (symbol: string, power = 0) => scaled(powers(1000, prefixed(LARGE, symbol)), 1000 ** power);
const binary = (symbol: string, power = 0) =>
  scaled(powers(1024, prefixed(["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"], symbol)), 1024 ** power);
const physical = (symbol: string, power = 0) => scaled(powers(1000, prefixed(["n", "µ", "m", ...LARGE], symbol), -3), 1000 ** power);
const counted = (what: string) =>
  scaled(
    powers(
      1000,
      ["", "K", "M", "B", "T"].map((size) => `${size} ${what}`.trimEnd()),
    ),
  );
const currency =
  (symbol: string): Format =>
  (value, decimals) =>
    counted("")(value, decimals).replace(/^-?/, (sign) => sign + symbol);

const SECONDS = { ns: 1e-9, µs: 1e-6, ms: 1e-3, s: 1, m: 60, h: 3600, d: 86400 };
const TIMES: Ladder = Object.entries({
  ns: 1e-9,
  µs: 1e-6,
  ms: 1e-3,
  s: 1,
  min: 60,
  hours: 3600,
  days: 86400,
  weeks: 604800,
  years: 31556900,
}).map(([name, size]) => [size, ` ${name}`]);
const duration =
  (unit: number): Format =>
  (value, decimals) =>
    scaled(TIMES, unit)(value, decimals).replace(/^(1 \w{3,})s$/, "$1");

function clock(seconds: number): string {
  const size = Math.abs(seconds);
  return (
    (seconds < 0 ? "-" : "") + [size / 3600, (size / 60) % 60, size % 60].map((part) => String(Math.floor(part)).padStart(2, "0")).join(":")
  );
}

const family = <T>(members: Record<string, T>, make: (member: T) => Format) =>
  Object.fromEntries(Object.entries(members).map(([id, member]) => [id, make(member)]));

/** The units for one, a thousand, a million and so on of something, from `first` as the power of the first. */
const sizes = (ids: string, make: typeof decimal, symbol: string, first = 0) =>
  Object.fromEntries(ids.split(" ").map((id, index) => [id, make(symbol, first + index)]));

const FORMATS: Record<string, Format> = {
  none: digits,
  string: (value) => String(value),
  short: scaled(powers(1000, ["", " K", " Mil", " Bil", " Tri", " Quadr"])),
  sishort: (value, decimals) => decimal("")(value, decimals).trimEnd(),
  locale: (value, decimals) => value.toLocaleString("en", { maximumFractionDigits: decimals }),
  sci: (value, decimals) => value.toExponential(decimals ?? 2),
  percentunit: (value, decimals) => percent(value * 100, decimals),
  percent,
  ...family({ humidity: " %H", celsius: " °C", fahrenheit: " °F", kelvin: " K", degree: "°", rotrpm: " rpm" }, suffixed),
  ...sizes("bytes kbytes mbytes gbytes tbytes pbytes", binary, "B"),
  ...sizes("decbytes deckbytes decmbytes decgbytes dectbytes decpbytes", decimal, "B"),
  ...sizes("binBps KiBs MiBs GiBs TiBs PiBs", binary, "B/s"),
  ...sizes("Bps KBs MBs GBs TBs PBs", decimal, "B/s"),
  ...sizes("binbps Kibits Mibits Gibits Tibits Pibits", binary, "b/s"),
  ...sizes("bps Kbits Mbits Gbits Tbits Pbits", decimal, "b/s"),
  bits: binary("b"),
  ...family({ decbits: "b", pps: "p/s" }, decimal),
  ...sizes("mwatt watt kwatt megwatt gwatt", physical, "W", -1),
  ...sizes("mvolt volt kvolt", physical, "V", -1),
  ...sizes("mamp amp kamp", physical, "A", -1),
  ...sizes("watth kwatth", physical, "Wh"),
  ...family({ hertz: "Hz", joule: "J", voltamp: "VA", ohm: "Ω" }, physical),
  ...family({ cps: "c/s", ops: "ops/s", reqps: "req/s", rps: "rd/s", wps: "wr/s", iops: "io/s", eps: "evt/s", mps: "msg/s" }, counted),
  ...family({ recps: "rec/s", rowsps: "rows/s", cpm: "c/min", opm: "ops/min", reqpm: "req/min", rpm: "rd/min", wpm: "wr/min" }, counted),
  ...family({ currencyUSD: "$", currencyEUR: "€", currencyGBP: "£", currencyJPY: "¥" }, currency),
  ...family({ ...SECONDS, dtdurations: 1, dtdurationms: 1e-3, timeticks: 1e-2 }, duration),
  ...family({ dthms: 1, clocks: 1, clockms: 1e-3 }, (unit) => (value) => clock(value * unit)),
  dtdhms: (value) => (value < 0 ? clock(value) : `${Math.floor(value / 86400)} d ${clock(value % 86400)}`),
  dateTimeFromNow: (value) => `${duration(1e-3)(Math.abs(serverNowMs() - value), 0)} ${value > serverNowMs() ? "from now" : "ago"}`,
  bool: (value) => (value ? "True" : "False"),
  bool_yes_no: (value) => (value ? "Yes" : "No"),
  bool_on_off: (value) => (value ? "On" : "Off"),
};

const CUSTOM: Record<string, (text: string) => Format> = {
  prefix: (text) => (value, decimals) => text + digits(value, decimals),
  suffix: (text) => suffixed(` ${text.trim()}`),
  si: (text) => suffixed(` ${text}`),
  count: counted,
  currency,
};

export const isDateUnit = (unit = "") => /^(dateTime|time:)/.test(unit);

/** Formats a value in one of Grafana's units. An unknown unit follows the unscaled number as text. */
export function formatUnit(value: number, unit?: string, decimals?: number, timeZone?: string): string {
  if (!Number.isFinite(value)) return formatValue(value);
  const [kind = "", ...rest] = (unit || "none").split(":");
  const format = rest.length > 0 ? own(CUSTOM, kind)?.(rest.join(":")) : own(FORMATS, kind);
  if (!format && isDateUnit(unit)) return formatTime(value, timeZone);
  return (format ?? suffixed(` ${unit}`))(value, decimals);
}

export const isBinaryUnit = (unit = "") => /^([kmgtp]?bytes|bits|bin[bB]ps|[KMGTP]i(Bs|bits))$/.test(unit);

export const stepsOfUnit = (unit = "") =>
  /^bool/.test(unit) ? [1, 10, 100] : tickSteps(isBinaryUnit(unit) ? "bytes" : unit === "s" ? "seconds" : "");
