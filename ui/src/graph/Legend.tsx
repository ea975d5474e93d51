import { Text, UnstyledButton } from "@mantine/core";
import { DataTable, type Column, type Sorting } from "../components/DataTable";
import { formatSeries } from "../lib/format";
import { commonLabels, selectionAfterClick, withLetter, type Group, type Line } from "./lines";
import { formatWithUnit } from "./units";

interface Props extends Sorting {
  groups: Group[];
  lines: Line[];
  /** The names of the lines that are shown alone. */
  selected: string[];
  onSelect: (names: string[]) => void;
}

const statistic = (title: string, key: "last" | "min" | "max"): Column<Line> => ({
  title,
  isNumeric: true,
  sortBy: (line) => line[key],
  cell: (line) =>
    line[key] !== undefined && (
      <span className="mono" title={String(line[key])}>
        {formatWithUnit(line[key], line.unit)}
      </span>
    ),
});

export function Legend({ groups, lines, selected, onSelect, ...sorting }: Props) {
  const nameCell = ({ name, shortName, color }: Line) => (
    <UnstyledButton
      title={name}
      aria-pressed={selected.includes(name)}
      opacity={selected.length === 0 || selected.includes(name) ? 1 : 0.45}
      lh={1.2}
      onClick={(event) => onSelect(selectionAfterClick(selected, name, event))}
    >
      <span className="swatch" style={{ background: color }} />
      <span className="mono">{shortName}</span>
    </UnstyledButton>
  );
  return (
    <div role="group" aria-label="Legend">
      {groups.map(({ letter, series }) => {
        const common = formatSeries(commonLabels(series));
        return (
          common !== "{}" && (
            <Text key={letter} size="xs" c="dimmed" px="xs">
              {withLetter(letter, "Common to all series:")} <span className="mono">{common}</span>
            </Text>
          )
        );
      })}
      <div style={{ maxHeight: 260, overflowY: "auto" }}>
        <DataTable
          {...sorting}
          isCompact
          rows={lines}
          empty=""
          columns={[
            { title: "Series", sortBy: ({ shortName }) => shortName, cell: nameCell },
            statistic("Last", "last"),
            statistic("Min", "min"),
            statistic("Max", "max"),
          ]}
        />
      </div>
    </div>
  );
}
