import { useMemo } from "react";
import type { Series } from "../../api/prometheus";
import { DataTable, type Sorting } from "../../components/DataTable";
import { withLetter, type Group } from "../../graph/lines";
import { formatWithUnit } from "../../graph/units";
import { formatCount, formatSeries, formatTime, formatValue, parseValue } from "../../lib/format";

const CELL_SAMPLES_MAX = 50;

function samplesOf({ values = [], histograms = [] }: Series): [number, string][] {
  return [...values, ...histograms.map(([time, { count, sum }]): [number, string] => [time, `count ${count}, sum ${sum}`])];
}

/** A row for each sample, and a column for each label. With several queries, the last column has the query's letter. */
export function csvRows(groups: Pick<Group, "letter" | "series">[]): string[][] {
  const names = [...new Set(groups.flatMap(({ series }) => series.flatMap(({ metric }) => Object.keys(metric))))].sort();
  const rows = groups.flatMap(({ letter, series }) =>
    series.flatMap((one) => {
      const labels = new Map(Object.entries(one.metric));
      const cells = names.map((name) => labels.get(name) ?? "");
      return samplesOf(one).map(([time, value]) => [...cells, new Date(time * 1000).toISOString(), value, ...letter]);
    }),
  );
  const unused = (title: string): string => (names.includes(title) ? unused(`_${title}`) : title);
  return [[...names, ...["time", "value", ...(groups[0]?.letter ? ["query"] : [])].map(unused)], ...rows];
}

function Value({ series }: { series: Series }) {
  const samples = samplesOf(series);
  const lines = samples
    .slice(-CELL_SAMPLES_MAX)
    .map(([time, value]) => (samples.length > 1 ? `${value} at ${formatTime(time * 1000)}` : value));
  if (samples.length > lines.length) lines.unshift(`${formatCount(samples.length - lines.length)} earlier samples`);
  return (
    <span className="mono" style={{ whiteSpace: "pre" }}>
      {lines.join("\n")}
    </span>
  );
}

/** Shows exact values. A series is sorted by its last sample, and a native histogram by its count. */
export function ResultTable({ groups, ...sorting }: { groups: Group[] } & Sorting) {
  const rows = useMemo(
    () =>
      groups.flatMap(({ letter, unit, series: all }) =>
        all.map((series) => {
          const last = parseValue(series.values?.at(-1)?.[1] ?? series.histograms?.at(-1)?.[1].count ?? "NaN");
          return { name: withLetter(letter, formatSeries(series.metric)), series, last, unit };
        }),
      ),
    [groups],
  );
  const hasUnit = (unit: string) => formatWithUnit(1, unit) !== formatValue(1);
  return (
    <DataTable
      {...sorting}
      rows={rows}
      empty=""
      columns={[
        { title: "Series", sortBy: ({ name }) => name, cell: ({ name }) => <span className="mono">{name}</span> },
        { title: "Value", isNumeric: true, sortBy: ({ last }) => last, cell: ({ series }) => <Value series={series} /> },
        groups.some(({ unit }) => hasUnit(unit)) && {
          title: "With unit",
          isNumeric: true,
          cell: ({ last, unit }) => hasUnit(unit) && <span className="mono">{formatWithUnit(last, unit)}</span>,
        },
      ]}
    />
  );
}
