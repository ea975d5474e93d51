import { Stack, Text } from "@mantine/core";
import { useMemo, useState } from "react";
import type { Exemplar, Range, Series } from "../api/prometheus";
import type { Sorting } from "../components/DataTable";
import { plural } from "../lib/format";
import { drawLines, type Style } from "./drawLines";
import { Legend } from "./Legend";
import { linesOf, type Group } from "./lines";
import { Plot, type OnZoom } from "./Plot";

const NO_EXEMPLARS: Exemplar[] = [];

interface Props extends Style, Sorting {
  range: Range;
  exemplars?: Exemplar[];
  height?: number;
  hasLegend?: boolean;
  onZoom?: OnZoom;
}

/** The graph of one query. */
export function Graph({ series, unit = "", ...props }: Props & { series: Series[]; unit?: string }) {
  const groups = useMemo(() => [{ letter: "", unit, series }], [series, unit]);
  return <GroupsGraph groups={groups} {...props} />;
}

/** The graph of several queries. Its axis has a unit if all lines that are shown have the same. */
export function GroupsGraph(props: Props & { groups: Group[] }) {
  const { groups, range, exemplars = NO_EXEMPLARS, height, hasLegend = true, isStacked, isLog, sort, onSort, onZoom } = props;
  const [selected, setSelected] = useState<string[]>([]);
  const lines = useMemo(() => linesOf(groups, range), [groups, range]);
  const chosen = useMemo(() => lines.filter(({ name }) => selected.includes(name)), [lines, selected]);
  const shown = chosen.length > 0 ? chosen : lines;
  const drawing = useMemo(() => {
    const [unit = "", ...others] = new Set(shown.map((line) => line.unit));
    return drawLines(shown, range, exemplars, others.length === 0 ? unit : "", { isStacked, isLog });
  }, [shown, range, exemplars, isStacked, isLog]);
  const label = `Graph of ${shown.length} series${exemplars.length > 0 ? ` and ${plural(exemplars.length, "exemplar")}` : ""}`;
  return (
    <Stack gap="xs">
      <Plot drawing={drawing} range={range} label={label} height={height} onZoom={onZoom} />
      {hasLegend && (
        <>
          <Legend
            groups={groups}
            lines={lines}
            selected={chosen.map(({ name }) => name)}
            onSelect={setSelected}
            sort={sort}
            onSort={onSort}
          />
          <Text size="xs" c="dimmed">
            {onZoom && "Drag over the graph to zoom. "}Click a series to show it alone, Ctrl+click to add another.
          </Text>
        </>
      )}
    </Stack>
  );
}
