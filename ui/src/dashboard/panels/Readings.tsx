import { useElementSize } from "@mantine/hooks";
import type { CSSProperties, ReactNode } from "react";
import { paletteColor } from "../../graph/lines";
import { attempt } from "../../lib/attempt";
import { fractionOf, thresholdsOf, type Display } from "../display";
import { hasLegend } from "../frames";
import { gapValueOf, withGaps } from "../gaps";
import { formatUnit } from "../units";
import { NoData, type Content } from "./content";
import { FittedText } from "./FittedText";
import { displayOfNoData, readingsOf, type Reading } from "./reduce";

function Missing({ panel }: Content) {
  const shown = displayOfNoData(panel);
  if (!shown) return <NoData />;
  return (
    <div className="tile-note" data-color={shown.color && (panel.options?.colorMode ?? "value")} style={styleOf(shown)}>
      <FittedText className="reading" text={shown.text} />
    </div>
  );
}

const isNamed = (reading: Reading, count: number) => count > 1 || Boolean(reading.field.config.displayName);

const styleOf = ({ color, fraction, text }: Display) =>
  ({ "--color": color, "--fraction": fraction, "--length": Math.max(4, text.length) }) as CSSProperties;

/** Arranges the readings in cells that are about `aspect` times as wide as high. */
function Cells({
  content,
  aspect,
  children,
}: {
  content: Content;
  aspect: number;
  children: (reading: Reading, count: number) => ReactNode;
}) {
  const { ref, width, height } = useElementSize();
  const { reduceOptions, orientation } = content.panel.options ?? {};
  const readings = readingsOf(content.frames, reduceOptions);
  const count = readings.length;
  const rows = Math.max(1, Math.round(Math.sqrt((count * aspect * height) / (width || 1))));
  const wanted = orientation === "horizontal" ? 1 : orientation === "vertical" ? count : Math.ceil(count / rows);
  const columns = Math.max(1, Math.min(wanted, Math.floor(width / 56)));
  return (
    <div ref={ref} className="readings" style={{ gridTemplateColumns: `repeat(${columns}, minmax(0, 1fr))` }}>
      {count === 0 && <Missing {...content} />}
      {readings.map((reading, index) => (
        <div key={index} title={`${reading.name}: ${reading.text}`} style={styleOf(reading)}>
          {children(reading, count)}
        </div>
      ))}
    </div>
  );
}

function Sparkline({ frame, field }: Reading) {
  const timeline = attempt(() => withGaps(frame, field, gapValueOf(field.config)));
  const values = timeline instanceof Error ? [] : timeline.values;
  const numbers = values.filter((value): value is number => Number.isFinite(value));
  if (numbers.length < 2) return null;
  const [min, max] = [numbers.reduce((a, b) => Math.min(a, b)), numbers.reduce((a, b) => Math.max(a, b))];
  const pointAt = (index: number) =>
    values[index] === null ? `${index - 1},1 ${index + 1},1` : `${index},${(0.9 * (max - Number(values[index]))) / (max - min || 1)}`;
  const points = [...values.keys()].map(pointAt).join(" ");
  return (
    <svg aria-hidden viewBox={`0 0 ${values.length - 1} 1`} preserveAspectRatio="none">
      <polygon points={`0,1 ${points} ${values.length - 1},1`} />
    </svg>
  );
}

export function Stat(content: Content) {
  const { textMode = "auto", colorMode = "value", graphMode = "area", reduceOptions } = content.panel.options ?? {};
  return (
    <Cells content={content} aspect={2.5}>
      {(reading, count) => {
        const text = textMode === "name" ? reading.name : textMode === "none" ? "" : reading.text || "No data";
        return (
          <div className="stat" data-color={reading.text && reading.color && colorMode}>
            {graphMode === "area" && !reduceOptions?.values && reading.field.labels && <Sparkline {...reading} />}
            {(textMode === "value_and_name" || (textMode === "auto" && isNamed(reading, count))) && (
              <span className="reading-name">{reading.name}</span>
            )}
            <FittedText className="reading" text={text} />
          </div>
        );
      }}
    </Cells>
  );
}

/** A part of the gauge's arc of 240 degrees. */
function Arc({ radius, width, from = 0, to = 1, color }: { radius: number; width: number; from?: number; to?: number; color?: string }) {
  const point = (fraction: number) => [Math.cos, Math.sin].map((axis) => radius * axis(((150 + 240 * fraction) * Math.PI) / 180)).join(" ");
  return (
    <path
      d={`M${point(from)}A${radius} ${radius} 0 ${to - from > 0.75 ? 1 : 0} 1 ${point(to)}`}
      fill="none"
      strokeWidth={width}
      style={{ stroke: color }}
    />
  );
}

export function Gauge(content: Content) {
  return (
    <Cells content={content} aspect={1.2}>
      {(reading, count) => {
        const { field, fraction, text, name } = reading;
        return (
          <div className="gauge">
            <svg viewBox="-50 -50 100 77">
              <Arc radius={40} width={11} color="var(--track)" />
              <Arc radius={40} width={11} to={fraction} color="var(--color)" />
              {thresholdsOf(field).map(({ value, color }, index) => (
                <Arc key={index} radius={48} width={2} from={fractionOf(field, value)} color={color} />
              ))}
              <text className="reading" y={7} textAnchor="middle" fill="currentColor" fontSize={Math.min(17, 80 / text.length)}>
                {text || "–"}
              </text>
            </svg>
            {isNamed(reading, count) && <span className="reading-name">{name}</span>}
          </div>
        );
      }}
    </Cells>
  );
}

export function Pie(content: Content) {
  // The shares must be those of all rows.
  const readings = readingsOf(content.frames, { ...content.panel.options?.reduceOptions, limit: Infinity }).filter(
    ({ field }) => !field.config.custom?.hideFrom?.viz,
  );
  if (readings.length === 0) return <Missing {...content} />;
  const sizeOf = ({ value }: Reading) => Number(value) || 0;
  const unfit = readings.find((reading) => sizeOf(reading) < 0 || sizeOf(reading) === Infinity);
  if (unfit) return <NoData text={`A pie chart cannot show ${unfit.name}, which is ${unfit.text}.`} />;
  const total = readings.reduce((sum, reading) => sum + sizeOf(reading), 0) || 1;
  let end = 0;
  const slices = readings.map((reading, index) => {
    const color = (reading.field.config.color?.mode === "fixed" && reading.color) || paletteColor(index);
    const share = sizeOf(reading) / total;
    return { ...reading, color, share, stop: `${color} 0 ${(end += share)}turn` };
  });
  return (
    <div className="series">
      <div className="pie">
        <div style={{ background: `conic-gradient(${slices.map(({ stop }) => stop).join()}, var(--track) 0)` }} />
      </div>
      <div className="series-legend">
        <ul>
          {slices
            .toSorted((a, b) => b.share - a.share)
            .map(({ color, name, text, share }, index) => (
              <li key={index}>
                <span className="swatch" style={{ background: color }} />
                {name}: <span className="reading">{text}</span> ({formatUnit(share, "percentunit")})
              </li>
            ))}
        </ul>
      </div>
    </div>
  );
}

export function BarGauge(content: Content) {
  const { reduceOptions, orientation } = content.panel.options ?? {};
  const readings = readingsOf(content.frames, reduceOptions);
  if (readings.length === 0) return <Missing {...content} />;
  return (
    <div className={orientation === "vertical" ? "columns" : "bars"}>
      {readings.map((reading, index) => (
        <div key={index} style={styleOf(reading)}>
          <span className="reading-name" title={reading.name}>
            {(isNamed(reading, readings.length) || hasLegend(reading.field.request)) && reading.name}
          </span>
          <span className="bar" />
          <span className="reading">{reading.text}</span>
        </div>
      ))}
    </div>
  );
}
