import { expect } from "@playwright/test";
import { display, styleFrames } from "../src/dashboard/display";
import { framesOf, type Answer, type Frame } from "../src/dashboard/frames";
import { displayOfNoData, readingsOf } from "../src/dashboard/panels/reduce";
import { curvesOf } from "../src/dashboard/panels/traces";
import { readDashboard } from "../src/dashboard/read";
import { reducer } from "../src/dashboard/reducers";
import type { FieldConfig, Mapping, Panel } from "../src/dashboard/schema";
import { parseTime } from "../src/dashboard/time";
import { transform } from "../src/dashboard/transforms";
import { test } from "./fixtures";
import { conformanceDashboards, samplesOf, SeededRandom, SHAPES, type SeriesShape } from "./generate";
import { grafana, shownByGrafana, type ShownValue } from "./oracle";

const range = { start: 6000, end: 7140, step: 60 };
const CALCULATIONS =
  "last lastNotNull first firstNotNull min max mean median sum range diff variance stdDev count distinctCount changeCount".split(" ");

function answersOf({ targets = [] }: Panel, shape: SeriesShape, random: SeededRandom): Answer[] {
  return targets.map(({ refId = "A", expr = "", legendFormat: legend = "", format }) => {
    const names = ["container", ...[...legend.matchAll(/\{\{\s*(\w+)/g)].map((match) => match[1])];
    const series = ["eth0", "sda"].map((value) => {
      const values = samplesOf(shape, range, random).filter((sample) => format !== "table" || sample[0] === range.end);
      return { metric: Object.fromEntries(names.map((name) => [name, value])), values };
    });
    return { request: { refId, query: expr, legend, format, range }, series: series.filter(({ values }) => values.length > 0) };
  });
}

function shownByViewer(panel: Panel, input: Frame[]): ShownValue[] {
  const frames = styleFrames(transform(input, panel.transformations ?? [], new Map()), panel, new Map());
  if (panel.type === "timeseries")
    return curvesOf(frames, range).flatMap(({ field, color }) =>
      (panel.options?.legend?.calcs ?? []).map((calculation) => {
        const value = reducer(calculation).reduce(field.values);
        return { name: field.name, calculation, value, text: display(field, value).text, color };
      }),
    );
  const columns = frames.flatMap(({ fields }) => fields).filter(({ type }) => type !== "time");
  if (panel.type === "table")
    return columns.flatMap((field) =>
      field.values.map((value) => ({ ...display(field, value), name: field.name, calculation: "", value })),
    );
  const readings = readingsOf(frames, panel.options?.reduceOptions).map(({ name, value, text, color }) => ({
    name,
    value,
    text,
    color,
    calculation: "",
  }));
  return readings.length > 0 ? readings : [{ name: "", calculation: "", value: null, text: "No data", ...displayOfNoData(panel) }];
}

/** Whether two texts have the same unit, and numbers that differ by at most one in the last digit of the shorter. */
function isSameText(ours: string, theirs: string): boolean {
  const parse = (text: string) => {
    const [, number = "NaN", decimals = "", exponent = 0, unit = ""] = /^(-?\d+(?:\.(\d+))?(?:e([+-]\d+))?) ?(.*)$/.exec(text) ?? [];
    // The viewer has no prefixes for fractions of bits, bytes and packets.
    const prefix = /^[mµn](?=[bBp]\/s)/.exec(unit)?.[0] ?? "";
    const size = { m: 1e-3, µ: 1e-6, n: 1e-9 }[prefix] ?? 1;
    const error = 1.01 * size * 10 ** (Number(exponent) - decimals.length);
    return { number: Number(number) * size, error, unit: unit.slice(prefix.length).replace(/(?<=\w{3})s$/, "") };
  };
  const a = parse(ours);
  const b = parse(theirs);
  return ours === theirs || (a.unit === b.unit && Math.abs(a.number - b.number) <= Math.max(a.error, b.error, Math.abs(a.number) * 1e-9));
}

function isSameValue(ours: unknown, theirs: unknown): boolean {
  if (Object.is(ours ?? NaN, theirs ?? NaN)) return true;
  return typeof ours === "number" && typeof theirs === "number" && Math.abs(ours - theirs) <= 1e-9 * Math.max(1, Math.abs(theirs));
}

/** The differences that the manual lists. */
function differsByDesign(ours: ShownValue, { calculation, cells = [] }: ShownValue, hasEnded: boolean): boolean {
  if (calculation === "last") return hasEnded && ours.value === null;
  if (calculation === "changeCount") return cells.some(Number.isNaN);
  if (!["sum", "median", "variance", "stdDev"].includes(calculation)) return false;
  return cells.some(Number.isFinite) ? calculation !== "sum" && cells.some(Number.isNaN) : ours.value === null;
}

async function compare(panels: Panel[], random: SeededRandom) {
  const differences = [];
  let compared = 0;
  let skipped = 0;
  for (const panel of panels) {
    for (const shape of SHAPES) {
      const frames = framesOf(answersOf(panel, shape, random));
      const shown = shownByViewer(panel, frames);
      const expected = await shownByGrafana(panel, frames, range);
      if (shown.length !== expected.length) differences.push(`${panel.title}, ${shape}: ${shown.length} values for ${expected.length}`);
      for (const [index, theirs] of expected.entries()) {
        const ours = shown[index];
        const hasEnded = panel.type !== "timeseries" && frames[index]?.fields[0]?.values.at(-1) !== range.end * 1000;
        if (!ours || differsByDesign(ours, theirs, hasEnded)) {
          skipped++;
          continue;
        }
        compared++;
        const checks = {
          name: ours.name === theirs.name,
          value: isSameValue(ours.value, theirs.value),
          // A count has no unit in the viewer.
          text: /count$/i.test(theirs.calculation) || isSameText(ours.text, theirs.text),
          color: theirs.color === undefined || theirs.color === (ours.color ?? "text"),
        };
        const key = (["name", "value", "text", "color"] as const).find((one) => !checks[one]);
        if (key) differences.push(`${panel.title}, ${shape}, ${theirs.calculation}: the ${key} is ${ours[key]}, not ${theirs[key]}`);
      }
    }
  }
  console.log(`${compared} values of ${panels.length} panels compared: ${differences.length} differ, ${skipped} more differ by design`);
  expect(differences.slice(0, 20)).toEqual([]);
  expect(compared).toBeGreaterThan(20 * skipped);
}

const MAPPINGS: Mapping[] = [
  ...["null", "nan", "null+nan"].map((match): Mapping => ({
    type: "special",
    options: { match, result: { text: match, color: "purple" } },
  })),
  { type: "value", options: { 0: { text: "Down", color: "red" }, 1: { color: "yellow" }, null: { text: "Never" } } },
  { type: "range", options: { from: 2.001, to: 6.001, result: { text: "Few" } } },
];

function generatedPanel(random: SeededRandom): Panel {
  const defaults: FieldConfig = {
    unit: random.pick(["none", "bytes", "percent", "percentunit", "bps", "reqps"]),
    decimals: random.pick([undefined, 0, 3]),
    noValue: random.pick([undefined, "0", "-1", "Idle"]),
    min: 0,
    max: 50,
    color: random.pick([{ mode: "thresholds" }, { mode: "thresholds", seriesBy: "max" }, { mode: "fixed", fixedColor: "blue" }]),
    thresholds: {
      mode: random.pick(["absolute", "percentage"]),
      steps: [{ color: "green" }, { color: "orange", value: 5.001 }, { color: "red", value: 80 }],
    },
    mappings: MAPPINGS.filter(() => random.below(3) === 0),
  };
  const property = random.pick([
    { id: "noValue", value: "7" },
    { id: "displayName", value: "Disk" },
    { id: "mappings", value: [random.pick(MAPPINGS)] },
  ]);
  const matcher = random.pick([
    { id: "byName", options: "sda" },
    { id: "byRegexp", options: "/^e/" },
    { id: "byType", options: "number" },
  ]);
  const type = random.pick(["timeseries", "stat", "stat", "table"]);
  return {
    type,
    title: `${type} in ${defaults.unit}`,
    gridPos: { x: 0, y: 0, w: 6, h: 4 },
    targets: [{ legendFormat: "{{container}}" }],
    transformations: random.pick([[], type === "stat" ? [] : [{ id: "joinByField" }]]),
    fieldConfig: { defaults, overrides: [{ matcher, properties: [property] }] },
    options: { legend: { calcs: CALCULATIONS }, reduceOptions: { calcs: [random.pick(CALCULATIONS)] } },
  };
}

test("generated panels show what Grafana shows when data is missing", async () => {
  const random = new SeededRandom(1);
  await compare(
    Array.from({ length: 300 }, () => generatedPanel(random)),
    random,
  );
});

test("public dashboards show what Grafana shows when data is missing", { tag: "@conformance" }, async () => {
  const panels = conformanceDashboards().flatMap((json) => readDashboard(json).rows.flatMap((row) => row.panels));
  const legend = { calcs: ["min", "mean", "max", "last", "lastNotNull"] };
  await compare(
    panels.map((panel) => ({ ...panel, options: { ...panel.options, legend } })),
    new SeededRandom(2),
  );
});

test("relative times are those of Grafana in every time zone", () => {
  const random = new SeededRandom(3);
  const differences = [];
  for (let round = 0; round < 3000; round++) {
    const timezone = random.pick(["UTC", "America/New_York", "Europe/Berlin", "Asia/Kathmandu", "Pacific/Auckland"]);
    // Clocks change on these days, or a year ends.
    const day = random.pick(["2024-03-10", "2024-03-31", "2024-04-07", "2024-10-27", "2024-11-03", "2024-12-31"]);
    const now = Date.parse(day) / 1000 + random.below(3 * 86400) - 86400;
    const text = `now${random.pick(["", "-90m", "-24h", "-1d", "+1d", "-2w", "-1M", "-1y"])}${random.pick(["", "/d", "/w", "/M", "/Q", "/y"])}`;
    const edge = random.pick(["start", "end"] as const);
    const from = grafana.dateTimeForTimeZone(timezone, now * 1000);
    const expected = grafana.dateMath.parseDateMath(text.slice("now".length), from, edge === "end")?.unix();
    const actual = parseTime(text, now, edge, { timeZone: timezone, weekStart: 0 });
    if (actual !== expected) differences.push(`${text} at ${now} in ${timezone}: ${actual}, not ${expected}`);
  }
  expect(differences.slice(0, 20), `${differences.length} differences`).toEqual([]);
});
