import { expect } from "@playwright/test";
import { colorOf } from "../src/dashboard/colors";
import { styleFrames } from "../src/dashboard/display";
import { framesOf, type Answer } from "../src/dashboard/frames";
import { interpolateMarkup, interpolateQuery, optionOf, type Selection } from "../src/dashboard/interpolate";
import { place } from "../src/dashboard/layout";
import { upgrade } from "../src/dashboard/legacy";
import { readingsOf } from "../src/dashboard/panels/reduce";
import { curvesOf, tracesOf } from "../src/dashboard/panels/traces";
import { readDashboard } from "../src/dashboard/read";
import { reducer } from "../src/dashboard/reducers";
import { requestsOf } from "../src/dashboard/requests";
import type { Panel, Transformation } from "../src/dashboard/schema";
import { periodOf } from "../src/dashboard/time";
import { transform } from "../src/dashboard/transforms";
import { formatUnit } from "../src/dashboard/units";
import { resolveVariables } from "../src/dashboard/variables";
import { bandsOf } from "../src/graph/bands";
import { formatTime } from "../src/lib/format";
import { test } from "./fixtures";

const range = { start: 0, end: 20, step: 10 };
const timing = { start: 86_407, end: 172_807, now: 172_807, isRelative: true, scrapeInterval: 15 };
const none = new Map<string, Selection>();
const several = (...values: string[]) => ({ selected: values.map(optionOf), isPattern: true });
const panelOf = (json: object): Panel => upgrade({ type: "stat", title: "", gridPos: { x: 0, y: 0, w: 6, h: 4 }, ...json });

const answer = (refId: string, format: string, pods: Record<string, number[]>): Answer => ({
  request: { refId, format, query: "m", legend: "{{ pod }}", range },
  series: Object.entries(pods).map(([pod, values]) => ({
    metric: { pod },
    values: values.map((value, index) => [index * 10, String(value)]),
  })),
});

const styled = (panel: Panel, pods: Record<string, number[]>) => styleFrames(framesOf([answer("A", "", pods)]), panel, none);

test("variables are escaped for their place in a query", () => {
  const one = { selected: [optionOf('C:\\a."b"')] };
  const all = { ...several("a"), isAll: true, allValue: "\\\\d+" };
  const scope = new Map<string, Selection>(Object.entries({ one, all, many: several("a.b", "c|d"), q: several("0.9") }));
  const expected = {
    'm{a="$one"}': String.raw`m{a="C:\\a.\"b\""}`,
    'm{a=~"${many}:1"}': String.raw`m{a=~"(a\\.b|c\\|d):1"}`,
    "m{a=~`[[many]]`}": "m{a=~`(a\\.b|c\\|d)`}",
    'm{a=~"${many:pipe}", b=~"$all"}': String.raw`m{a=~"a.b|c|d", b=~"\\d+"}`,
    "# it's\nquantile($q, m{q=~'$q'})": "# it's\nquantile(0.9, m{q=~'0\\\\.9'})",
    'label_replace(m, "a", "$1$ones", "b", "(.*)$")': 'label_replace(m, "a", "$1$ones", "b", "(.*)$")',
  };
  for (const [query, result] of Object.entries(expected)) expect(interpolateQuery(query, scope)).toBe(result);
  expect(() => interpolateQuery("${one:lucene}", scope)).toThrow('format "lucene"');
});

test("variables are resolved in the order of their dependencies", async () => {
  const specs = [
    { name: "host", type: "query", query: "$job", regex: "/(.*):/", sort: 3, current: { value: "elsewhere" } },
    { name: "job", type: "custom", query: "Web : web, a\\,b" },
    { name: "step", type: "interval", query: "1m,1h", auto: true, auto_count: 12 },
    { name: "x", type: "custom", query: "$y" },
    { name: "y", type: "custom", query: "$x" },
  ];
  const lookUp = async (job: string) => [`${job}10:1`, `${job}9:1`, "other"];
  const resolve = async (chosen: Record<string, string[]>, changed?: string, query = "$host $step") =>
    interpolateQuery(query, await resolveVariables(specs, { timing, lookUp, changed, chosen: new Map(Object.entries(chosen)) }));
  expect(await resolve({})).toBe("web9 2h");
  expect(await resolve({ host: ["gone"], step: ["1m"] }, "step")).toBe("gone 1m");
  expect(await resolve({ host: ["web9"], job: ["a,b"] }, "job")).toBe("a,b9 2h");
  await expect(resolve({}, undefined, "$x")).rejects.toThrow("circular");
});

test("steps and intervals follow from the range and the options of a panel", () => {
  const expr = "$__interval $__rate_interval $__range_s";
  const request = (panel: object, target = {}) =>
    requestsOf(panelOf({ type: "timeseries", ...panel, targets: [{ expr, ...target }] }), none, timing)[0];
  expect(request({})).toMatchObject({ query: "5m 5m15s 86400", range: { start: 86_400, end: 172_800, step: 300 } });
  expect(request({ timeFrom: "5m" })?.query).toBe("15s 1m 300");
  expect(request({}, { interval: "10m" })?.query).toBe("10m 40m 86400");
  expect(request({ maxDataPoints: 24 }, { intervalFactor: 2 })?.range.step).toBe(7200);
  expect(request({ timeShift: "1h" }, { instant: true })?.time).toBe(timing.end - 3600);
  expect(request({}, { hide: true })).toBeUndefined();
  expect(() => request({ datasource: { type: "loki", uid: "logs" } })).toThrow('data source "loki"');
  expect(() => request({}, { datasource: { type: "__expr__" } })).toThrow("expressions");
});

test("relative times follow the calendar", () => {
  const period = (from: string, to = from) =>
    Object.values(periodOf(from, to, Date.parse("2024-03-31T12:30") / 1000)).map((time) => formatTime(time * 1000));
  expect(period("now-1M/M")).toEqual(["2024-02-01 00:00:00", "2024-02-29 23:59:59"]);
  expect(period("now/w", "now-90m")).toEqual(["2024-03-25 00:00:00", "2024-03-31 11:00:00"]);
  expect(() => period("yesterday")).toThrow("is not a time");
  expect(() => period("now")).toThrow("must start before");
});

test("Grafana's units are scaled, and unknown ones are not", () => {
  const expected = {
    bytes: "1.5 KiB",
    deckbytes: "1.54 MB",
    Mbits: "1.54 Gb/s",
    ms: "1.54 s",
    m: "1.07 days",
    short: "1.54 K",
    percentunit: "153600%",
    dthms: "00:25:36",
    mwatt: "1.54 W",
    "suffix:pods": "1536 pods",
    constructor: "1536 constructor",
  };
  for (const [unit, text] of Object.entries(expected)) expect(formatUnit(1536, unit)).toBe(text);
  expect([formatUnit(0, "ms"), formatUnit(-0.001, "none", 1), formatUnit(NaN, "bool")]).toEqual(["0 ms", "0.0", "NaN"]);
});

test("calculations skip missing values", () => {
  const expected = { last: NaN, lastNotNull: 3, mean: 4.5, median: 3.5, sum: 18, min: 1, delta: 9, diff: -1, range: 9 };
  for (const [id, value] of Object.entries(expected)) expect(reducer(id).reduce([4, 10, null, 1, 3, NaN]), id).toBe(value);
  expect(reducer("sum").reduce([null])).toBeNull();
});

test("transformations combine and reshape results", () => {
  const tables = [answer("A", "table", { a: [1], b: [2] }), answer("B", "table", { c: [30], b: [20] })];
  const series = [answer("A", "", { a: [1, 2], b: [5] })];
  const run = (answers: Answer[], ...steps: Transformation[]) =>
    transform(framesOf(answers), steps, none)
      .map(({ fields }) => fields.map(({ name, values }) => `${name}=${values}`).join(" "))
      .join("\n");
  const merge = { id: "merge" };
  expect(run(tables, merge)).toBe("Time=0,0,0 pod=a,b,c Value #A=1,2, Value #B=,20,30");
  const join = (mode: string) => ({ id: "joinByField", options: { byField: "pod", mode } });
  expect(run(tables, join("inner"))).toBe("pod=b Time 1=0 Value #A=2 Time 2=0 Value #B=20");
  const options = { excludeByName: { Time: true }, indexByName: { "Value #B": 0 }, renameByName: { "Value #B": "B" } };
  const sort = { id: "sortBy", options: { sort: [{ field: "B", desc: true }] } };
  expect(run(tables, join("outer"), { id: "organize", options }, sort)).toBe("B=30,20, pod=c,b,a Value #A=,2,1");
  const ratio = { mode: "binary", binary: { left: "Value #A", operator: "/", right: "Value #B" }, alias: "r", replaceFields: true };
  expect(run(tables, merge, { id: "calculateField", options: ratio })).toBe("Time=0,0,0 r=,0.1,");
  const filters = [{ fieldName: "Value #A", config: { id: "lower", options: { value: 2 } } }];
  expect(run(tables, merge, { id: "filterByValue", options: { filters } })).toContain("pod=a ");
  expect(run(series, { id: "calculateField", options: { reduce: { reducer: "mean" } } })).toBe("Time=0,10000 a=1,2 b=5, Mean=3,2");
  expect(run(series, { id: "reduce", options: { reducers: ["sum"] } })).toBe("Field=a,b Total=3,5");
  const fields = { Metric: { operation: "groupby" }, Value: { operation: "aggregate", aggregations: ["max"] } };
  expect(run(series, { id: "seriesToRows" }, { id: "groupBy", options: { fields } })).toBe("Metric=a,b Value (max)=2,5");
  expect(() => run([], { id: "regression" })).toThrow('transformation "regression"');
});

test("overrides, mappings and thresholds decide how a value looks", () => {
  const thresholds = { mode: "percentage", steps: [{ color: "green" }, { color: "red", value: 50 }] };
  const defaults = {
    unit: "bytes",
    max: 4096,
    thresholds,
    mappings: [{ type: "value", options: { 0: { text: "Empty", color: "url(x)" } } }],
  };
  const overrides = [{ matcher: { id: "byRegexp", options: "c" }, properties: [{ id: "unit", value: "s" }] }];
  const readings = readingsOf(styled(panelOf({ fieldConfig: { defaults, overrides } }), { a: [0], cc: [1, 2048], c: [90] }));
  expect(readings.map(({ text }) => text)).toEqual(["Empty", "2 KiB", "1.5 min"]);
  expect(readings.map(({ color }) => color)).toEqual(["green", "red", "green"].map(colorOf));
});

test("old panels keep their calculation, units, stacks and axes", () => {
  const stat = panelOf({ type: "singlestat", format: "percent", postfix: "used", thresholds: "10,20", colors: ["#111", "#222", "#333"] });
  expect(readingsOf(styled(stat, { a: [0, 30] }), stat.options?.reduceOptions)).toMatchObject([{ text: "15% used", color: "#222" }]);
  const seriesOverrides = [{ alias: "/^out/", transform: "negative-Y", yaxis: 2, stack: false }];
  const graph = panelOf({ type: "graph", stack: true, percentage: true, yaxes: [{ format: "bytes" }, { format: "s" }], seriesOverrides });
  const { traces, axes } = tracesOf(curvesOf(styled(graph, { a: [1], b: [3, 3], outgoing: [5] }), range));
  expect(bandsOf(traces).map(({ tops }) => tops.join())).toEqual(["0.25,,", "1,1,", "-5,,"]);
  expect([...traces, ...axes].map(({ format }) => format(1))).toEqual(["1 B", "1 B", "1 s", "100%", "1 s"]);
});

test("an old table applies the first style that matches a column", () => {
  const styles = [
    { pattern: "Time", type: "hidden" },
    { pattern: "Value #A", alias: "Used", type: "number", unit: "percentunit" },
    { pattern: "/.*/", type: "number", unit: "short", decimals: 1 },
  ];
  const panel = panelOf({ type: "table", transform: "table", styles });
  const frames = framesOf([answer("A", "table", { "1.10": [0.5] }), answer("B", "table", { "1.10": [2000] })]);
  const cells = readingsOf(styleFrames(transform(frames, panel.transformations ?? [], none), panel, none), { fields: "/.*/" });
  const shown = cells.filter(({ field }) => !field.config.custom?.hidden);
  expect(shown.map(({ name, text }) => `${name}=${text}`)).toEqual(["pod=1.10", "Used=50%", "Value #B=2.0 K"]);
});

test("old rows and repeats are laid out without overlaps", () => {
  const panels = [{ span: 4, repeat: "disk", maxPerRow: 2 }, { span: 4, repeatPanelId: 1 }, { span: 12 }];
  const [row] = readDashboard({ rows: [{ height: "150px", panels }] }).rows;
  const tiles = place(row?.panels ?? [], new Map([["disk", several("a", "b", "c")]]));
  expect(tiles.map(({ scope, position: { x, y, w } }) => interpolateQuery(`$disk ${x},${y},${w}`, scope))).toEqual([
    "a 0,0,12",
    "b 12,0,12",
    "c 0,4,12",
    "(a|b|c) 0,8,24",
  ]);
  expect(() => readDashboard({ panels: [null] })).toThrow('"panels" must be a list of objects');
  expect(() => readDashboard({ elements: {} })).toThrow('"layout" is missing');
});

test("a last value is that of the end of the range", () => {
  const endOf = (calc: string, panel = {}) => {
    const [request] = requestsOf(
      panelOf({ ...panel, options: { reduceOptions: { calcs: [calc] } }, targets: [{ expr: "up" }] }),
      none,
      timing,
    );
    return request?.range.last ?? request?.range.end;
  };
  expect([endOf("lastNotNull"), endOf("sum"), endOf("last", { interval: "1d" })]).toEqual([timing.end, 172_800, 172_800]);
});

test("a percentage does not round up to 100, and a sign precedes the currency", () => {
  expect([0.999, 0.9995, 0.99996, 1 - 1e-15].map((value) => formatUnit(value, "percentunit"))).toEqual([
    "99.9%",
    "99.95%",
    "99.996%",
    "100%",
  ]);
  expect(formatUnit(-1500, "currencyUSD")).toBe("-$1.5K");
});

test("a value in a text does not become a tag", () => {
  expect(interpolateMarkup("$a `$a` ${a:raw}", new Map([["a", several("<none>")]]))).toBe("&#60;none&#62; `<none>` <none>");
});
