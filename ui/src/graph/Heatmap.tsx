import { Text } from "@mantine/core";
import { useMemo } from "react";
import type uPlot from "uplot";
import type { Range } from "../api/prometheus";
import { Empty } from "../components/Loaded";
import { formatTime, formatValue } from "../lib/format";
import type { Row } from "./buckets";
import { timesOf } from "./lines";
import { Plot, type Drawing, type OnZoom } from "./Plot";

function drawCells(rows: Row[], range: Range, max: number): Drawing {
  const times = timesOf(range);
  const draw = (plot: uPlot) => {
    const { ctx, bbox } = plot;
    const [edges, height] = [times.map((time) => Math.round(plot.valToPos(time, "x", true))), bbox.height / rows.length];
    ctx.save();
    ctx.fillStyle = "#e8590c";
    rows.forEach(({ counts }, row) =>
      counts.forEach((count, index) => {
        if (!(count > 0) || index === 0) return;
        const [left = 0, right = 0] = [edges[index - 1], edges[index]];
        ctx.globalAlpha = 0.08 + 0.92 * Math.sqrt(count / max);
        ctx.fillRect(left, bbox.top + bbox.height - (row + 1) * height, right - left, height);
      }),
    );
    ctx.restore();
  };
  return {
    data: [times, times.map(() => null)],
    series: [{}],
    yAxes: [
      {
        range: [0, rows.length],
        size: 84,
        splits: (plot) => rows.map((_, row) => row + 1).filter((tick) => tick % Math.ceil((rows.length * 23) / plot.height) === 0),
        values: (_, ticks) => ticks.map((tick) => rows[tick - 1]?.label ?? ""),
      },
    ],
    draw,
    describe: (plot, left, top, timeZone) => {
      const [row, index] = [rows[Math.floor(plot.posToVal(top, "y"))], Math.ceil((plot.posToVal(left, "x") - range.start) / range.step)];
      return row && `${formatTime((times[index] ?? 0) * 1000, timeZone)}\nBucket ${row.label}: ${formatValue(row.counts[index] ?? 0)}`;
    },
  };
}

interface HeatmapProps {
  rows: Row[];
  range: Range;
  height?: number | "fill";
  onZoom: OnZoom;
  timeZone?: string;
}

export function Heatmap({ rows, range, height, onZoom, timeZone }: HeatmapProps) {
  const max = useMemo(() => rows.reduce((most, { counts }) => counts.reduce((a, b) => Math.max(a, b || 0), most), 0), [rows]);
  const drawing = useMemo(() => drawCells(rows, range, max), [rows, range, max]);
  if (rows.length === 0) return <Empty>A heatmap needs native histograms or an le label, as in sum by (le) (rate(NAME_bucket[5m])).</Empty>;
  return (
    <>
      <Plot
        drawing={drawing}
        range={range}
        label={`Heatmap of ${rows.length} buckets`}
        height={height}
        onZoom={onZoom}
        timeZone={timeZone}
      />
      <Text size="xs" c="dimmed">
        <span className="hint">Each row is the bucket up to its label, added up over all series. </span>The strongest color stands for{" "}
        {formatValue(max)}.
      </Text>
    </>
  );
}
