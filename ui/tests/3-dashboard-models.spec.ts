import { expect } from "@playwright/test";
import { interpolateQuery, interpolateText, optionOf, withValues, type Selection } from "../src/dashboard/interpolate";
import { arrange, TILES_MAX, type PlacedPanel, type PlacedRow } from "../src/dashboard/layout";
import { fitRateInterval } from "../src/dashboard/rateInterval";
import { readDashboard } from "../src/dashboard/read";
import { reducer } from "../src/dashboard/reducers";
import { requestsOf, withTimeVariables } from "../src/dashboard/requests";
import type { Panel } from "../src/dashboard/schema";
import { support } from "../src/dashboard/support";
import { transform } from "../src/dashboard/transforms";
import { resolveVariables } from "../src/dashboard/variables";
import { observeServerTime, toServerMs } from "../src/lib/clock";
import { test } from "./fixtures";
import { conformanceDashboards, elementOf, gridOf, resource, rowsOf, SeededRandom, tabsOf } from "./generate";

const timing = { start: 864_000, end: 867_600, now: 867_600, isRelative: true, scrapeInterval: 15 };
const inputs = { timing, chosen: new Map<string, string[]>(), lookUp: async (query: string) => [query] };
const tilesOf = (rows: PlacedRow[]): PlacedPanel[] => rows.flatMap(({ tiles, children }) => [...tiles, ...tilesOf(children)]);
const custom = (name: string, query: string, includeAll = false) => resource("CustomVariable", { name, query, includeAll });

async function layOut(layout: object, variables: object[], toggled: string[] = []) {
  const dashboard = readDashboard({ elements: { a: elementOf({ title: "$host" }) }, layout, variables });
  const scope = withTimeVariables(await resolveVariables(dashboard.variables, inputs), timing, 15, 15);
  const { rows, isCut } = arrange(dashboard.rows, scope, toggled);
  const tiles = tilesOf(rows);
  return { isCut, tiles, titles: tiles.map((tile) => interpolateText(tile.panel.title, tile.scope)).join() };
}

test("an All value means what it would mean in the query, in any order of variables", async () => {
  const random = new SeededRandom(4);
  for (let round = 0; round < 200; round++) {
    const specs = [{ name: "v0", type: "query", query: "a.b", includeAll: true, allValue: "" }];
    let expected = "a\\\\.b";
    const depth = 1 + random.below(4);
    for (let level = 1; level <= depth; level++) {
      const reference = random.pick(["$N", "${N}", "[[N]]", "${N:regex}"]).replace("N", `v${level - 1}`);
      const suffix = random.pick(["", "-.*", "|$unknown", ":\\\\d+$"]);
      specs.splice(random.below(level + 1), 0, {
        name: `v${level}`,
        type: "custom",
        query: "x",
        includeAll: true,
        allValue: `(${reference})${suffix}`,
      });
      expected = `(${expected})${suffix}`;
    }
    const query = `m{a=~"$v${depth}"}`;
    // The innermost variable waits for another one, so it is not resolved in the first round.
    const delayed = specs.map((spec) => (spec.name === "v0" ? { ...spec, query: "$first" } : spec));
    const scope = await resolveVariables(
      [{ name: "user", type: "query", query }, ...delayed, { name: "first", type: "constant", query: "a.b" }],
      inputs,
    );
    expect([interpolateQuery(query, scope), interpolateText("$user", scope)]).toEqual(Array(2).fill(`m{a=~"${expected}"}`));
  }
});

test("All values that are circular or explode are errors, and label values are not expanded", () => {
  const all = (allValue: string): Selection => ({ selected: [], isAll: true, allValue });
  const scope = new Map(Object.entries({ a: all("$b"), b: all("$a"), label: { selected: [optionOf("$a")] } }));
  for (let level = 0; level < 60; level++) scope.set(`v${level}`, all(`$v${level + 1}|$v${level + 1}`));
  expect(() => interpolateQuery("$a", scope)).toThrow("circular");
  expect(() => interpolateQuery("$v0", scope)).toThrow("too long");
  expect(interpolateQuery("$label", scope)).toBe("$a");
});

test("the rate interval is measured for the selectors that use it", async () => {
  const scope = withTimeVariables(new Map(), timing, 15, 15);
  for (const selector of ["m", "a:b ", 'm{a="}[", b=~`x{2}`}', '{"http.requests", a="#"}', "m {\n}"]) {
    const query = (window: string) => `# don't\nrate(${selector}[${window}]) / rate(other[1m]) + max_over_time(sub[${window}:15s])`;
    const measure = async (found: string) => (found === selector ? 60 : 300);
    expect(await fitRateInterval(query("${__rate_interval}"), scope, measure)).toBe(query("4m"));
    expect(await fitRateInterval(query("$__rate_interval"), scope, async () => 30)).toBe(query("1m"));
  }
});

test("the rate interval follows variables, modifiers and subqueries", async () => {
  const ends = { "": timing.end, "offset 1d": timing.end - 86_400, "OFFSET -60": timing.end + 60, "@ 9000 offset 1m": 8940 };
  for (const type of ["custom", "constant", "textbox", "interval"]) {
    const specs = [
      { name: "inner", type, query: "$__rate_interval" },
      { name: "w", type: "custom", query: "$inner" },
    ];
    const scope = withTimeVariables(await resolveVariables(specs, inputs), timing, 15, 15);
    const panel = { type: "timeseries", title: "", gridPos: { x: 0, y: 0, w: 24, h: 4 }, interval: "$w", targets: [{ expr: "m" }] };
    expect(requestsOf(panel, scope, timing)[0]?.range.step).toBe(60);
    for (const [modifiers, end] of Object.entries(ends)) {
      const query = await fitRateInterval(`rate(m[$w] ${modifiers})`, scope, async (_, period) => (period.end === end ? 60 : 0));
      expect(query).toBe(`rate(m[4m] ${modifiers})`);
    }
    for (const [step, window] of Object.entries({ "": "4m", "10s": "1m", "10m": "40m" }))
      expect(await fitRateInterval(`rate(sum(m)[$w:${step}])`, scope, async () => 0)).toBe(`rate(sum(m)[${window}:${step}])`);
  }
});

test("steps of a day begin at midnight in the time zone", () => {
  const panel = { type: "timeseries", title: "", gridPos: { x: 0, y: 0, w: 6, h: 4 }, interval: "1d", targets: [{ expr: "m" }] };
  expect(requestsOf(panel, new Map(), { ...timing, timeZone: "Asia/Tokyo" })[0]?.range.end).toBe(864_000 - 9 * 3600);
});

test("the server's time is found for any offset, and slow responses do not disturb it", () => {
  const random = new SeededRandom(5);
  for (const offset of [...Array.from({ length: 100 }, () => random.below(2e8) - 1e8), 0]) {
    for (const delay of [20, 60_000, 300]) {
      const sent = 1.7e12 + random.below(1e6);
      observeServerTime(new Headers({ date: new Date(sent + offset + random.below(delay)).toUTCString() }), sent, sent + delay);
      observeServerTime(new Headers({ date: new Date(0).toUTCString(), age: "5" }), sent, sent);
      expect(Math.abs(toServerMs(0) - offset)).toBeLessThanOrEqual(offset === 0 ? 0 : 2020);
    }
  }
});

test("a panel in the V2 schema has the queries and options of its classic form", { tag: "@conformance" }, () => {
  const meaningOf = (panel: Panel) => {
    const { type, title, gridPos, options, fieldConfig, transformations = [] } = panel;
    const requests = requestsOf(panel, withValues(new Map(), { resolution: "30s" }), timing).map((request) => ({
      ...request,
      scope: undefined,
    }));
    return { type, title, gridPos, options, fieldConfig, transformations, requests };
  };
  for (const panel of conformanceDashboards().flatMap((json) => readDashboard(json).rows.flatMap((row) => row.panels))) {
    const layout = gridOf(["a"], { ...panel.gridPos, width: panel.gridPos.w, height: panel.gridPos.h });
    for (const version of ["v2", "v2alpha1"] as const)
      expect(readDashboard({ spec: { elements: { a: elementOf(panel, version) }, layout } }).rows[0]?.panels.map(meaningOf)).toEqual([
        meaningOf(panel),
      ]);
  }
});

test("rows and tabs nest, repeat, and have their own variables", async () => {
  const repeat = { value: "host" };
  const layout = gridOf(["a"]);
  const variables = [custom("host", "a,b", true)];
  const tabs = tabsOf(
    { repeat, layout },
    { variables: [custom("host", "x,y", true)], layout: rowsOf({ repeat, layout: rowsOf({ layout }) }, { collapse: true, layout }) },
  );
  for (const [toggled, titles] of Object.entries({ "": "a", "0.1": "b", "1": "x,y", "1-1_0-1_1": "y,All" }))
    expect((await layOut(tabs, variables, toggled.split("-"))).titles).toBe(titles);

  const names = [..."abcdefgh"];
  const nested = names.reduce((inner, value) => rowsOf({ repeat: { value }, layout: inner }), layout);
  const { isCut, tiles } = await layOut(
    nested,
    names.map((name) => custom(name, "0,1,2,3,4,5,6,7,8,9", true)),
  );
  expect(isCut && tiles.length <= TILES_MAX).toBe(true);
});

test("an automatic grid has the panels whose conditions hold", async () => {
  const shown = (visibility: string, condition: string, ...items: object[]) => {
    const conditionalRendering = resource("ConditionalRenderingGroup", { visibility, condition, items });
    const item = resource("AutoGridLayoutItem", { element: { name: "a" }, repeat: { value: "host" }, conditionalRendering });
    return layOut(resource("AutoGridLayout", { maxColumnCount: 2, items: [item] }), [custom("host", "a,b,c,d", true)]);
  };
  const host = (operator: string, value: string) => resource("ConditionalRenderingVariable", { variable: "host", operator, value });
  const within = (value: string) => resource("ConditionalRenderingTimeRangeSize", { value });
  const { tiles } = await shown("show", "and", host("notEquals", "b"), within("1h"));
  expect(tiles.map(({ position: { x, y, w } }) => `${x},${y},${w}`)).toEqual(["0,0,12", "12,0,12", "0,9,12"]);
  expect((await shown("hide", "or", host("matches", "a|c"), within("30m"))).titles).toBe("b,d");
  expect((await shown("hide", "and", resource("ConditionalRenderingData", { value: false }))).titles).toBe("a,b,c,d");
});

test("the viewer has the transformations and calculations that uploads accept", () => {
  const listed = (kind: string) => support.rules.find(({ feature }) => feature === `the ${kind} {}`)?.supported.split(" ") ?? [kind];
  for (const id of listed("transformation")) expect(transform([], [{ id }], new Map())).toEqual([]);
  for (const id of listed("calculation")) expect(reducer(id).reduce([1])).not.toBeNull();
});
