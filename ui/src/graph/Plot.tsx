import { useComputedColorScheme } from "@mantine/core";
import { useEffect, useRef } from "react";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import type { Range } from "../api/prometheus";

export interface Drawing {
  data: uPlot.AlignedData;
  series: uPlot.Series[];
  yScale?: uPlot.Scale;
  yAxis: uPlot.Axis;
  /** Draws on top of the series. */
  draw?: (plot: uPlot) => void;
  /** Describes what is at a position of the cursor, in CSS pixels. */
  describe: (plot: uPlot, left: number, top: number) => string | undefined;
}

export type OnZoom = (start: number, end: number) => void;

interface Props {
  drawing: Drawing;
  range: Range;
  label: string;
  height?: number;
  onZoom?: OnZoom;
}

function timeTicks(_: uPlot, ticks: number[], _axis: number, _space: number, step: number): string[] {
  const [from, to] = step >= 86400 ? [0, 10] : step >= 21600 ? [5, 16] : step >= 60 ? [11, 16] : [11, 19];
  return ticks.map((tick) => new Date(tick * 1000).toLocaleString("sv").slice(from, to));
}

/** The canvas, axes, zoom and tooltip that graphs and heatmaps share. */
export function Plot({ drawing, range, label, height = 320, onZoom }: Props) {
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
    const grid = { stroke: isDark ? "#3b3b3b" : "#e9ecef", width: 1 };
    const axis = { stroke: isDark ? "#b8b8b8" : "#495057", grid, ticks: grid };
    const showTooltip = (plot: uPlot) => {
      const { left = -1, top = -1 } = plot.cursor;
      tip.textContent = (left >= 0 && drawing.describe(plot, left, top)) || "";
      tip.hidden = !tip.textContent;
      tip.style.left = `${Math.max(0, Math.min(left + 76, element.clientWidth - tip.offsetWidth))}px`;
      tip.style.top = `${top + 32}px`;
    };
    const select = (plot: uPlot) => {
      const { left, width } = plot.select;
      if (width > 5) zoom.current?.(plot.posToVal(left, "x"), plot.posToVal(left + width, "x"));
    };
    const options: uPlot.Options = {
      width: element.clientWidth,
      height,
      legend: { show: false },
      cursor: { points: { show: false }, drag: { x: zoom.current !== undefined, setScale: false } },
      scales: { x: { range: [range.start, range.end] }, y: drawing.yScale ?? {} },
      axes: [
        { ...axis, space: 90, size: 30, values: timeTicks },
        { ...axis, size: 64, ...drawing.yAxis },
      ],
      series: [{}, ...drawing.series],
      hooks: { draw: [drawing.draw], setCursor: [showTooltip], setSelect: [select] },
    };
    const plot = new uPlot(options, drawing.data, element);
    const observer = new ResizeObserver(() => element.clientWidth !== plot.width && plot.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      plot.destroy();
      tip.hidden = true;
    };
  }, [drawing, range, height, isDark]);
  return (
    <div style={{ position: "relative" }}>
      <div ref={parent} role="img" aria-label={label} style={{ height, overflow: "hidden" }} />
      <div
        ref={tooltip}
        hidden
        className="mono label"
        style={{
          position: "absolute",
          zIndex: 5,
          width: "max-content",
          maxWidth: "min(420px, 100%)",
          whiteSpace: "pre-wrap",
          pointerEvents: "none",
        }}
      />
    </div>
  );
}
