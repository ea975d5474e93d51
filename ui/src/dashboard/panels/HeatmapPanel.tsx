import { useMemo } from "react";
import { bucketRows } from "../../graph/buckets";
import { Heatmap } from "../../graph/Heatmap";
import { parseValue } from "../../lib/format";
import { sorted } from "../../lib/sort";
import { framesOf } from "../frames";
import { withGaps } from "../gaps";
import { timeZoneIn } from "../interpolate";
import { Unsupported } from "../schema";
import { zoomTo } from "../TimeControls";
import { formatUnit } from "../units";
import { finestRange, NoData, type Content } from "./content";
import { aligned } from "./traces";

/** The rows are the buckets of histograms, or else the series as they are. */
export function HeatmapPanel({ panel, answers, scope }: Content) {
  if (panel.options?.calculate) throw new Unsupported("a heatmap that calculates its own buckets");
  const unit = panel.options?.yAxis?.unit;
  const range = useMemo(() => finestRange(answers), [answers]);
  const rows = useMemo(() => {
    const format = (bound: number) => formatUnit(bound, unit);
    const areHistograms = answers.every(({ request, series }) =>
      series.every(({ metric, histograms }) => histograms || (metric.le && request.format === "heatmap")),
    );
    if (areHistograms)
      return bucketRows(
        answers.flatMap(({ series }) => series),
        range,
        format,
      );
    const plain = framesOf(answers).flatMap((frame) =>
      frame.fields
        .filter(({ type }) => type === "number")
        .map((field) => {
          const bound = parseValue(field.name);
          return {
            bound,
            label: Number.isNaN(bound) ? field.name : format(bound),
            counts: aligned(withGaps(frame, field, null), field, range).map((count) => count ?? NaN),
          };
        }),
    );
    return sorted(plain, ({ bound }) => bound);
  }, [answers, range, unit]);
  return rows.length > 0 ? (
    <Heatmap rows={rows} range={range} height="fill" onZoom={zoomTo} timeZone={timeZoneIn(scope)} />
  ) : (
    <NoData text={panel.fieldConfig?.defaults?.noValue} />
  );
}
