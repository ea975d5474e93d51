import { useComputedColorScheme } from "@mantine/core";
import { useEffect, useRef } from "react";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import type { Range } from "../api/prometheus";
import { formatTime } from "../lib/format";
import { endOf } from "./lines";

export interface Drawing {
  data: uPlot.AlignedData;
  series: uPlot.Series[];
  yAxes: (uPlot.Axis & { range: uPlot.Scale.Range })[];
  /** Draws on top of the series. */
  draw?: (plot: uPlot) => void;
  /** Describes what is at a position of the cursor, in CSS pixels. */
  describe: (plot: uPlot, left: number, top: number, timeZone?: string) => string | undefined;
}

export type OnZoom = (start: number, end: number) => void;

interface Props {
  drawing: Drawing;
  range: Range;
  label: string;
  /** With "fill", the plot takes the free space of its parent, which must be a flex box. */
  height?: number | "fill";
  onZoom?: OnZoom;
  timeZone?: string;
}

export const scaleKey = (axis: number) => `y${axis || ""}`;

/** All plots of a page show the cursor at the same time. A drag stays in its own plot. */
const SHARED_CURSOR: uPlot.Cursor.Sync = { key: "page", scales: ["x", null], filters: { pub: (type) => type === "mousemove" } };

/** uPlot's own steps go from one minute to five, which leaves a small graph with one tick. It takes 30 days for a month. */
const TIME_STEPS = [
  ...[1, 2, 5, 10, 15, 30].flatMap((count) => [count, count * 60]),
  ...[1, 2, 3, 6, 12].map((hours) => hours * 3600),
  ...[1, 2, 4, 7, 15, 30, 60, 90, 180, 365, 730, 1825, 3650, 36500].map((days) => days * 86400),
].sort((a, b) => a - b);

function timeTicks(ticks: number[], step: number, timeZone?: string): string[] {
  const [from, to] = step >= 86400 ? [0, 10] : step >= 21600 ? [5, 16] : step >= 60 ? [11, 16] : [11, 19];
  return ticks.map((tick) => formatTime(tick * 1000, timeZone).slice(from, to));
}

/** The canvas, axes, zoom and tooltip that graphs and heatmaps share. */
export function Plot({ drawing, range, label, height = 320, onZoom, timeZone }: Props) {
  const parent = useRef<HTMLDivElement>(null);
  const tooltip = useRef<HTMLDivElement>(null);
  const zoom = useRef(onZoom);
  const isDark = useComputedColorScheme("light", { getInitialValueInEffect: false }) === "dark";
  useEffect(() => {
    zoom.current = onZoom;
  });
  useEffect(() => {
    const [element, tip] = [parent.current, tooltip.current];
    if (!element || !tip) return;
    const grid = { stroke: isDark ? "#ffffff1a" : "#00000014", width: 1 };
    const axis = { stroke: isDark ? "#b8b8b8" : "#495057", grid, ticks: grid };
    const showTooltip = (plot: uPlot) => {
      const { left = -1, top = -1 } = plot.cursor;
      tip.textContent = (left >= 0 && plot.over.matches(":hover") && drawing.describe(plot, left, top, timeZone)) || "";
      tip.hidden = !tip.textContent;
      if (tip.hidden) return;
      const { x, y } = plot.over.getBoundingClientRect();
      const beside = (at: number, size: number, room: number) => `${at + 16 + size < room ? at + 16 : Math.max(0, at - 16 - size)}px`;
      tip.style.left = beside(x + left, tip.offsetWidth, document.documentElement.clientWidth);
      tip.style.top = beside(y + top, tip.offsetHeight, window.innerHeight);
    };
    const select = (plot: uPlot) => {
      const { left, width } = plot.select;
      if (width > 5) zoom.current?.(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
    };
    const size = () => ({ width: element.clientWidth, height: element.clientHeight });
    const options: uPlot.Options = {
      ...size(),
      ...(timeZone && { tzDate: (time: number) => uPlot.tzDate(new Date(time * 1000), timeZone) }),
      legend: { show: false },
      cursor: { y: false, sync: SHARED_CURSOR, points: { show: false }, drag: { x: zoom.current !== undefined, setScale: false } },
      scales: {
        x: { range: [range.start, endOf(range)] },
        ...Object.fromEntries(drawing.yAxes.map(({ range }, index) => [scaleKey(index), { range }])),
      },
      axes: [
        {
          ...axis,
          space: range.end - range.start > 6 * 3600 ? 90 : 64,
          incrs: TIME_STEPS,
          size: 30,
          values: (_plot, ticks, _axis, _space, step) => timeTicks(ticks, step, timeZone),
        },
        ...drawing.yAxes.map((own, index) => ({ ...axis, scale: scaleKey(index), grid: { ...grid, show: index === 0 }, ...own })),
      ],
      series: [{}, ...drawing.series],
      hooks: { draw: [drawing.draw], setCursor: [showTooltip], setSelect: [select] },
    };
    const plot = new uPlot(options, drawing.data, element);
    const observer = new ResizeObserver(() => (size().width !== plot.width || size().height !== plot.height) && plot.setSize(size()));
    observer.observe(element);
    return () => {
      observer.disconnect();
      plot.destroy();
      tip.hidden = true;
    };
  }, [drawing, range, isDark, timeZone]);
  return (
    <div style={{ position: "relative", ...(height === "fill" ? { flex: 1 } : { height }) }}>
      <div ref={parent} role="img" aria-label={label} style={{ position: "absolute", inset: 0, overflow: "hidden" }} />
      <div
        ref={tooltip}
        hidden
        className="mono label"
        style={{
          position: "fixed",
          zIndex: 150,
          width: "max-content",
          maxWidth: "min(420px, 100%)",
          whiteSpace: "pre-wrap",
          pointerEvents: "none",
        }}
      />
    </div>
  );
}
