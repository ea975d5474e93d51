import { parseDuration } from "../lib/format";
import { fromWallTime, toWallTime } from "../lib/timeZone";

/** A time range in seconds. */
export interface Period {
  start: number;
  end: number;
}

/** What days and weeks mean. The defaults are the browser's time zone and Monday. */
export interface Calendar {
  timeZone?: string;
  /** 0 is Sunday. */
  weekStart?: number;
}

const MONTHS: Record<string, number> = { y: 12, Q: 3, M: 1 };
const DAYS: Record<string, number> = { w: 7, d: 1 };
const FIXED_MS: Record<string, number> = { h: 3_600_000, m: 60_000, s: 1000 };

function addToWallTime(wall: Date, count: number, unit: string): Date {
  const day = wall.getUTCDate();
  if (MONTHS[unit]) {
    // The last day of the target month, which may be shorter.
    wall.setUTCMonth(wall.getUTCMonth() + count * MONTHS[unit] + 1, 0);
    wall.setUTCDate(Math.min(day, wall.getUTCDate()));
  } else wall.setUTCDate(day + count * (DAYS[unit] ?? NaN));
  return wall;
}

function add(timeMs: number, count: number, unit: string, { timeZone }: Calendar): number {
  if (FIXED_MS[unit]) return timeMs + count * FIXED_MS[unit];
  return count === 0 ? timeMs : fromWallTime(addToWallTime(toWallTime(timeMs, timeZone), count, unit), timeZone);
}

/** Returns the start of the unit that contains a time, or with a `count` of 1 the start of the next. */
function startOf(timeMs: number, count: number, unit: string, { timeZone, weekStart = 1 }: Calendar): number {
  const wall = toWallTime(timeMs, timeZone);
  if (FIXED_MS[unit]) return timeMs - (wall.getTime() % FIXED_MS[unit]) + count * FIXED_MS[unit];
  if (MONTHS[unit]) wall.setUTCMonth(wall.getUTCMonth() - (wall.getUTCMonth() % MONTHS[unit]), 1);
  if (unit === "w") addToWallTime(wall, -((wall.getUTCDay() + 7 - weekStart) % 7), "d");
  wall.setUTCHours(0, 0, 0);
  return fromWallTime(addToWallTime(wall, count, unit), timeZone);
}

function parseDate(text: string, { timeZone }: Calendar): number {
  const full = text.length === 10 ? `${text}T00:00` : text.replace(" ", "T");
  return /T.*[Z+-]/i.test(full) ? Date.parse(full) : fromWallTime(new Date(`${full}Z`), timeZone);
}

/** Returns the seconds of `now-1d/d`, of milliseconds or of a date. `/d` is the start of the day, or its last second at the end of a range. */
export function parseTime(text: string, now: number, edge: keyof Period, calendar: Calendar): number {
  let timeMs = Math.floor(now) * 1000;
  if (/^now([+-]\d+[smhdwMQy]|\/[smhdwMQy])*$/.test(text)) {
    for (const [, count, unit = ""] of text.slice(3).matchAll(/([+-]\d+|\/)(.)/g)) {
      if (count !== "/") timeMs = add(timeMs, Number(count), unit, calendar);
      else timeMs = edge === "start" ? startOf(timeMs, 0, unit, calendar) : startOf(timeMs, 1, unit, calendar) - 1000;
    }
  } else if (/^\d{4}-\d\d-\d\d/.test(text)) timeMs = parseDate(text, calendar);
  else timeMs = /^\d+$/.test(text) ? Number(text) : NaN;
  if (Number.isNaN(new Date(timeMs).getTime())) throw new Error(`"${text}" is not a time. Use now-6h, now/d or 2026-01-31 12:00.`);
  return Math.floor(timeMs / 1000);
}

export function periodOf(from: string, to: string, now: number, calendar: Calendar = {}): Period {
  const period = { start: parseTime(from, now, "start", calendar), end: parseTime(to, now, "end", calendar) };
  if (period.start >= period.end) throw new Error("The time range must start before it ends.");
  return period;
}

const STEPS = [1, 2, 5, 10, 15, 20, 30, 60, 120, 300, 600, 900, 1200, 1800, 3600, 7200, 10800, 21600, 43200];

/** The round interval that comes closest to dividing a period into this many points. */
export function intervalOf({ start, end }: Period, points: number): number {
  const exact = (end - start) / points;
  const days = Math.max(1, Math.round(exact / 86400)) * 86400;
  return STEPS.reduce((best, step) => (Math.abs(step - exact) < Math.abs(best - exact) ? step : best), days);
}

/** Reads a minimum interval such as `30s`, `>1m` or `30`. */
export function parseInterval(text: string): number | undefined {
  const bare = text.replace(/^>/, "").trim();
  if (/^(0+[a-z]*)?$/.test(bare)) return undefined;
  const seconds = parseDuration(bare) ?? parseDuration(`${bare}s`);
  if (!seconds) throw new Error(`"${text}" is not an interval.`);
  return Math.ceil(seconds);
}
