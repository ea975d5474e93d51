export type Labels = Record<string, string>;

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 4 });
const UNITS: Record<string, number> = { y: 31536000, w: 604800, d: 86400, h: 3600, m: 60, s: 1, ms: 0.001 };

/** Formats a measurement. A small one is never rounded to 0. */
export const formatCount = (value: number) =>
  value.toLocaleString("en", Math.abs(value) < 1 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 1 });

/** Formats a setting with all its digits. */
export const formatExact = (value: number) => value.toLocaleString("en", { maximumFractionDigits: 20 });

/** Returns the part of an ARN that names its principal or resource, such as `user/ada`. */
export const formatPrincipal = (arn?: string | null) => arn?.replace(/^arn(:[^:]*){4}:/, "") ?? "–";

export const plural = (count: number, one: string, many = `${one}s`) => `${formatCount(count)} ${count === 1 ? one : many}`;

/** Reads a sample value of the API, which writes infinity as `+Inf` and `-Inf`. */
export const parseValue = (text: string) => Number(text.replace(/inf$/i, "Infinity"));

export function formatValue(value: number): string {
  if (!Number.isFinite(value)) return value === Infinity ? "+Inf" : value === -Infinity ? "-Inf" : "NaN";
  const size = Math.abs(value);
  return size !== 0 && (size < 1e-4 || size >= 1e15) ? value.toExponential(2) : compact.format(value).replace("B", "G");
}

export function formatBytes(bytes: number): string {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${formatCount(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
}

export const formatSeconds = (seconds: number) =>
  seconds < 1 ? `${Number((seconds * 1000).toPrecision(3))} ms` : `${formatCount(seconds)} s`;

/** Making a format is slow. A page uses few time zones, and an invalid one is not added. */
const timeFormats = new Map<string | undefined, Intl.DateTimeFormat>();

/** Formats milliseconds or an RFC 3339 time, by default in the browser's time zone. */
export function formatTime(time: number | string, timeZone?: string): string {
  const format = timeFormats.get(timeZone) ?? new Intl.DateTimeFormat("sv", { dateStyle: "short", timeStyle: "medium", timeZone });
  timeFormats.set(timeZone, format);
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? String(date) : format.format(date);
}

/** Returns the seconds of a duration such as `1h30m`, or undefined if it is invalid or zero. */
export function parseDuration(text: string): number | undefined {
  if (!/^(\d+(ms|[ywdhms]))+$/.test(text)) return undefined;
  const parts = [...text.matchAll(/(\d+)(ms|[ywdhms])/g)];
  return parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (UNITS[unit] ?? 0), 0) || undefined;
}

export function formatDuration(seconds: number): string {
  const whole = Math.round(seconds);
  const parts = { d: whole / 86400, h: (whole / 3600) % 24, m: (whole / 60) % 60, s: whole % 60 };
  const text = Object.entries(parts).map(([unit, count]) => (count >= 1 ? `${Math.floor(count)}${unit}` : ""));
  return text.join("") || "0s";
}

export const quoteName = (name: string) => (/^[a-zA-Z_]\w*$/.test(name) ? name : JSON.stringify(name));

export const formatPairs = (labels: Labels) => Object.entries(labels).map(([name, value]) => `${quoteName(name)}=${JSON.stringify(value)}`);

/** Formats labels as a PromQL selector. */
export function formatSeries({ __name__: name = "", ...labels }: Labels): string {
  const pairs = formatPairs(labels);
  if (name && !/^[a-zA-Z_:][\w:]*$/.test(name)) return `{${[JSON.stringify(name), ...pairs].join(", ")}}`;
  return name && pairs.length === 0 ? name : `${name}{${pairs.join(", ")}}`;
}
