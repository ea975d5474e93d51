/** A time zone is an IANA name, or undefined for the browser's. A wall time is a date whose UTC fields show the clock of a zone. */
import { attempt } from "./attempt";
import { formatTime } from "./format";

const DAY_MS = 86_400_000;

/** Reads the time zone of a dashboard. `browser` and unknown names stand for the browser's. */
export function timeZoneOf(name: string): string | undefined {
  if (attempt(() => formatTime(0, name)) instanceof Error) return undefined;
  return name === "utc" ? "UTC" : name;
}

export const isUnknownTimeZone = (name: string) => !["", "browser", "default"].includes(name) && !timeZoneOf(name);

export const toWallTime = (timeMs: number, timeZone?: string) => new Date(`${formatTime(timeMs, timeZone).replace(" ", "T")}Z`);

/** Returns milliseconds. A time that occurs twice is the earlier one, and a skipped time moves forward. */
export function fromWallTime(wall: Date, timeZone?: string): number {
  const wallMs = wall.getTime() - wall.getUTCMilliseconds();
  const offsetAt = (timeMs: number) => toWallTime(timeMs, timeZone).getTime() - timeMs;
  const before = wallMs - offsetAt(wallMs - DAY_MS);
  const after = wallMs - offsetAt(wallMs + DAY_MS);
  return [before, after].find((timeMs) => timeMs + offsetAt(timeMs) === wallMs) ?? before;
}
