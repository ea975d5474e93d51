import { Alert, SimpleGrid, Text } from "@mantine/core";
import { Stat } from "../../components/Section";
import { formatBytes, formatCount, formatDuration, formatTime, plural } from "../../lib/format";
import type { Report } from "./types";

function measurement({ measuredDayMs, isExtrapolated }: Report): string {
  if (measuredDayMs === null) return "No samples today or yesterday";
  const day = new Date(measuredDayMs).toISOString().slice(0, 10);
  return `One replica, ${isExtrapolated ? "estimated from a part of" : "measured on"} ${day} UTC`;
}

export function Totals({ report }: { report: Report }) {
  const unused = report.metrics.filter(({ state }) => state === "unused");
  const unusedSeries = unused.reduce((total, { series }) => total + series, 0);
  return (
    <SimpleGrid cols={{ base: 2, md: report.tiers ? 5 : 4 }}>
      <Stat label="Metrics" value={formatCount(report.metricsTotal)} />
      <Stat label="Active series" value={formatCount(report.seriesTotal)} note="With a sample in the last two hours" />
      <Stat label="Stored per day" value={formatBytes(report.bytesPerDayTotal)} note={measurement(report)} />
      {report.tiers && (
        <Stat
          label="In the cold store"
          value={formatBytes(report.tiers.coldBytes)}
          note={`And ${formatBytes(report.tiers.localBytes)} per replica on disk`}
        />
      )}
      <Stat
        label="Unused series"
        value={report.isObserved ? formatCount(unusedSeries) : null}
        note={report.isObserved ? `In ${plural(unused.length, "metric")}` : "Not known yet"}
      />
    </SimpleGrid>
  );
}

/** Says whether a metric without readers can be called unused. */
export function Observation({ report: { observedSinceMs, observationMs, isObserved } }: { report: Report }) {
  if (observedSinceMs === null)
    return (
      <Alert color="orange" role="note" title="Queries are not being recorded">
        A metric without known readers is shown as unknown, and nothing is recommended.
      </Alert>
    );
  if (isObserved)
    return (
      <Text size="sm" role="note">
        Queries have been recorded since {formatTime(observedSinceMs)}. A metric is unused if none of them read it, and no rule, uploaded
        dashboard or pattern of the keep list names it.
      </Text>
    );
  return (
    <Alert role="note" title="It is too early to call a metric unused">
      Queries have been recorded since {formatTime(observedSinceMs)}. The observation period of {formatDuration(observationMs / 1000)} ends
      at {formatTime(observedSinceMs + observationMs)}. Until then, a metric without readers is shown as unknown, and nothing is
      recommended.
    </Alert>
  );
}
