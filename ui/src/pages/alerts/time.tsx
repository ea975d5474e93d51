import { useForceUpdate, useInterval } from "@mantine/hooks";
import { serverNowMs } from "../../lib/clock";
import { formatDuration, formatTime } from "../../lib/format";
import { REFRESH_MS } from "./types";

/** Renders the component regularly, so that relative times advance while the data stays the same. */
export const useClock = () => useInterval(useForceUpdate(), REFRESH_MS, { autoInvoke: true });

/** Formats a duration with at most two units. */
export function formatRoughly(seconds: number): string {
  const unit = seconds < 60 ? 1 : seconds < 86400 ? 60 : 3600;
  return formatDuration(Math.round(seconds / unit) * unit);
}

/** A time such as "5m ago" or "in 2h". The exact time is its tooltip. */
export function Relative({ time }: { time: number | string }) {
  const seconds = (new Date(time).getTime() - serverNowMs()) / 1000;
  return <time title={formatTime(time)}>{seconds > 0 ? `in ${formatRoughly(seconds)}` : `${formatRoughly(-seconds)} ago`}</time>;
}
