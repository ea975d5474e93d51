import { UnstyledButton } from "@mantine/core";
import { useMemo, useState } from "react";
import { DataTable, sortingBy, type Column } from "../../components/DataTable";
import { drawLines } from "../../graph/drawLines";
import { selectionAfterClick } from "../../graph/lines";
import { Plot } from "../../graph/Plot";
import { display } from "../display";
import { gapValueOf } from "../gaps";
import { timeZoneIn } from "../interpolate";
import { COLUMNS } from "../layout";
import { reducer } from "../reducers";
import { zoomTo } from "../TimeControls";
import { finestRange, NoData, type Content } from "./content";
import { curvesOf, tracesOf, type Curve } from "./traces";

function statistic(id: string): Column<Curve> {
  const { title, reduce, isCount } = reducer(id);
  return {
    title,
    isNumeric: true,
    sortBy: ({ field }) => reduce(field.values) ?? undefined,
    cell: ({ field }) => {
      const value = reduce(field.values);
      // Missing samples have been replaced already, so this null stands for NaN or infinity, which is drawn as a gap.
      if (value === null && gapValueOf(field.config) !== null) return "";
      return isCount ? value : display(field, value).text;
    },
  };
}

export function TimeSeries({ panel, frames, answers, scope }: Content) {
  const { legend = {}, tooltip } = panel.options ?? {};
  const [selected, setSelected] = useState<string[]>([]);
  const range = useMemo(() => finestRange(answers), [answers]);
  const curves = useMemo(() => curvesOf(frames, range), [frames, range]);
  const shown = useMemo(() => {
    const chosen = curves.filter(({ field }) => selected.includes(field.name));
    return chosen.length > 0 ? chosen : curves.filter(({ field }) => !field.config.custom?.hideFrom?.viz);
  }, [curves, selected]);
  const drawing = useMemo(() => {
    const { traces, axes } = tracesOf(shown);
    return drawLines(traces, range, axes, { listsAll: tooltip?.mode === "multi" });
  }, [shown, range, tooltip]);
  if (curves.length === 0) return <NoData text={panel.fieldConfig?.defaults?.noValue} />;

  const hasLegend = legend.showLegend !== false && legend.displayMode !== "hidden";
  const listed = curves.filter(({ field }) => !field.config.custom?.hideFrom?.legend);
  const statistics = (hasLegend && legend.calcs?.map(statistic)) || [];
  const nameCell = (curve: Curve) => (
    <UnstyledButton
      fz="inherit"
      aria-pressed={selected.includes(curve.field.name)}
      opacity={shown.includes(curve) ? 1 : 0.45}
      onClick={(event) => setSelected(selectionAfterClick(selected, curve.field.name, event))}
    >
      <span className="swatch" style={{ background: curve.color }} />
      {curve.field.name}
    </UnstyledButton>
  );
  return (
    <div className="series" data-legend={panel.gridPos.w >= COLUMNS / 2 ? legend.placement : "bottom"}>
      <Plot
        drawing={drawing}
        range={range}
        label={`Graph of ${shown.length} series`}
        height="fill"
        onZoom={zoomTo}
        timeZone={timeZoneIn(scope)}
      />
      {hasLegend && (
        <div role="group" aria-label="Legend" className="series-legend">
          {legend.displayMode === "table" && statistics.length > 0 ? (
            <DataTable
              isCompact
              rows={listed}
              empty=""
              sort={sortingBy(legend.sortBy, legend.sortDesc)}
              columns={[{ title: "Name", sortBy: ({ field }) => field.name, cell: nameCell }, ...statistics]}
            />
          ) : (
            <ul>
              {listed.map((curve, index) => (
                <li key={index}>
                  {nameCell(curve)}
                  {statistics.map(({ title, cell }) => ` ${title}: ${cell(curve)}`)}
                </li>
              ))}
            </ul>
          )}
        </div>
      )}
    </div>
  );
}
