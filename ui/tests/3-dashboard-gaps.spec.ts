import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { promisify } from "node:util";
import { expect, type Page } from "@playwright/test";
import { readDashboard } from "../src/dashboard/read";
import { requestsOf } from "../src/dashboard/requests";
import { Unsupported, type Panel } from "../src/dashboard/schema";
import { requireSupported, support } from "../src/dashboard/support";
import { resolveVariables } from "../src/dashboard/variables";
import { attempt } from "../src/lib/attempt";
import { ROOT, type Cluster } from "./cluster";
import { press, test } from "./fixtures";
import { elementOf, gridOf, resource, rowsOf, SeededRandom, tabsOf } from "./generate";

const workspace = "gaps";
const BASE = `workspaces/${workspace}`;
const MINUTE_MS = 60_000;
const END_MS = Math.floor(Date.now() / MINUTE_MS) * MINUTE_MS;
/** This range has 60 steps of a minute. */
const HOUR = { from: String(END_MS - 59 * MINUTE_MS), to: String(END_MS) };

test.use({ timezoneId: "America/Los_Angeles", viewport: { width: 1280, height: 1400 } });
test.beforeAll(({ cluster }) => cluster.send(`cluster/${BASE}`, { alias: "Zebra gaps" }, "PUT"));

const tile = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
const stat = (title: string, expr: string, more = {}) => ({ type: "stat", title, targets: [{ expr }], ...more });
const store = (cluster: Cluster, name: string, json: object) => cluster.send(`${BASE}/dashboards/${name}`, json, "PUT");

/** Writes samples `seconds` apart from 70 minutes before the end. `valueAt` gets the seconds before the end. */
function write(cluster: Cluster, metric: object, seconds: number, valueAt: (age: number) => number | undefined) {
  const ages = Array.from({ length: Math.floor(4200 / seconds) + 1 }, (_, index) => 4200 - index * seconds).filter(
    (age) => valueAt(age) !== undefined,
  );
  return cluster.send(
    `${BASE}/api/v1/import`,
    `${JSON.stringify({ metric, values: ages.map(valueAt), timestamps: ages.map((age) => END_MS - age * 1000) })}\n`,
  );
}

function writeRecent(cluster: Cluster, name: string) {
  const series = { metric: { __name__: name }, values: [7], timestamps: [Date.now() - MINUTE_MS] };
  return cluster.send(`${BASE}/api/v1/import`, `${JSON.stringify(series)}\n`);
}

test("steps without a sample count as missing or as the No value", async ({ page, cluster, open }) => {
  await write(cluster, { __name__: "errors" }, 60, (age) => (age > 1200 && age <= 1560 ? 100 : 0));
  await write(cluster, { __name__: "ended" }, 60, (age) => (age >= 1800 ? 900 : undefined));
  const graph = { type: "timeseries", interval: "1m", options: { legend: { calcs: ["mean", "last"] } } };
  const last = { options: { reduceOptions: { calcs: ["last"] } }, gridPos: { x: 12 } };
  const panels = [
    stat("No value", "errors > 0", { ...graph, fieldConfig: { defaults: { noValue: "0" } } }),
    stat("Zero", "errors > 0", {
      ...graph,
      type: "graph",
      nullPointMode: "null as zero",
      legend: { values: true, avg: true, current: true },
    }),
    stat("Ended", "ended", graph),
    stat("Last", "ended", last),
    stat("Live", "count(errors or fresh)", last),
  ];
  await store(cluster, "burst", { panels });
  await open("dashboards", { workspace, name: "burst", ...HOUR });
  await expect(page.locator(".series-legend")).toHaveText([
    "errors Mean: 10 Last: 0",
    "errors Mean: 10 Last *: 0",
    "ended Mean: 900 Last:",
  ]);
  await expect(page.locator(".reading")).toHaveText(["No data", "1"]);

  await writeRecent(cluster, "fresh");
  await open("dashboards", { workspace, name: "burst", from: HOUR.from, to: "now+1h" });
  await expect(page.locator(".reading"), "steps in the future are not missing").toHaveText(["No data", "1"]);
  await open("query", { workspace, "g0.expr": "ended", "g0.tab": "graph", "g0.range_input": "2h" });
  await expect(page.getByRole("group", { name: "Legend" }).locator("td")).toHaveText(["ended", "", "900", "900"]);
});

test("a rate is shown for any interval between samples", async ({ page, cluster, open }) => {
  const intervals = [15, 30, 45, 60, 120, 300];
  for (const seconds of intervals)
    await write(cluster, { __name__: "sent_total", every: String(seconds) }, seconds, (age) => 2 * (9000 - age));
  await write(cluster, { __name__: "gone_total" }, 60, (age) => (age >= 1800 ? 2 * (9000 - age) : undefined));
  const rate = (selector: string, calc: string) =>
    stat(selector, `sum(rate(${selector}[$__rate_interval])) or vector(0)`, {
      gridPos: { h: 3 },
      options: { reduceOptions: { calcs: [calc] } },
    });
  const single = intervals.map((seconds) => rate(`sent_total{every="${seconds}"}`, "min"));
  await store(cluster, "rates", { panels: [...single, rate("sent_total", "min"), rate("gone_total", "max")] });
  await open("dashboards", { workspace, name: "rates", from: String(END_MS - 45 * MINUTE_MS), to: HOUR.to });
  await expect(page.locator(".reading")).toHaveText([...intervals.map(() => "2"), "12", "2"]);
  await expect(tile(page, 'sent_total{every="60"}').getByRole("link")).toHaveAttribute("href", /%5B4m%5D/);
  await expect(tile(page, 'sent_total{every="30"}').getByRole("link")).toHaveAttribute("href", /%5B1m%5D/);
});

test("a V2 dashboard is shown, and its upload names what is not", async ({ page, cluster, open }) => {
  for (const host of ["eu-1", "eu-2", "us-1"]) await write(cluster, { __name__: "hosts", host }, 60, () => 1);
  const query = resource("DataQuery", { query: "label_values(hosts, host)" }, "prometheus");
  const spec = {
    title: "Tabs",
    timeSettings: HOUR,
    variables: [
      resource("CustomVariable", { name: "zone", query: "eu,us" }),
      resource("QueryVariable", { name: "host", query, includeAll: true, allValue: "$zone-.*", sort: "alphabeticalDesc" }),
    ],
    elements: {
      sum: elementOf(stat("Sum of $host", 'sum(hosts{host=~"$host"})')),
      map: elementOf({ type: "geomap", title: "<b>Map</b>" }),
    },
    layout: tabsOf(
      { title: "Total", layout: gridOf(["sum", "map"]) },
      { title: "Each", layout: rowsOf({ title: "Row $host", repeat: { value: "host" }, layout: gridOf(["sum"]) }) },
    ),
  };
  const buffer = Buffer.from(JSON.stringify({ apiVersion: "dashboard.grafana.app/v2", kind: "Dashboard", spec }));
  await open("dashboards", { workspace });
  await page.locator("input[type=file]").setInputFiles({ name: "tabs.json", mimeType: "application/json", buffer });
  await expect.soft(page.getByRole("alert").getByRole("listitem")).toHaveText(['<b>Map</b> needs the panel type "geomap".']);
  await page.getByRole("link", { name: "Tabs" }).click();
  await expect(page.locator(".reading")).toHaveText(["2"]);
  await page.getByRole("tab", { name: "Each" }).click();
  await press(page, "Row eu-2");
  await page.reload();
  await expect(page.locator(".tile h3, .reading")).toHaveText(["Sum of us-1", "1", "Sum of eu-1", "1"]);
});

test("an upload with ctl names unsupported panels on standard error", async ({ cluster }) => {
  const file = test.info().outputPath("map.json");
  writeFileSync(file, JSON.stringify({ spec: { elements: { a: elementOf({ type: "geomap", title: "Map" }) }, layout: gridOf(["a"]) } }));
  const args = ["ctl", `--url=${cluster.url}`, `--user=${ROOT.id}:${ROOT.secret}`, "dashboards", "-w", workspace, "load", file];
  const { stdout, stderr } = await promisify(execFile)(process.env.UI_BINARY ?? "", args);
  expect(stdout).toBe('uploaded dashboard "map" with 0 selector(s)\n');
  expect(stderr).toBe('warning: dashboard "map" cannot show panel "Map", which needs the panel type "geomap"\n');
});

/** Builds an object that has a value at the path of a rule, and that passes most of the path's filters. */
function withValueAt(segments: string[], value: string, random: SeededRandom): unknown {
  const [segment, ...rest] = segments;
  if (!segment) return value;
  const inner = withValueAt(rest, value, random);
  const [key = "", operator, names = ""] = segment.split(/(!?=)/);
  if (!operator) return { [key]: ["transformations", "overrides", "calcs"].includes(key) ? [inner] : inner };
  const name = random.pick(names.split("|"));
  const member = /^(true|false|null)$/.test(name) ? JSON.parse(name) : name;
  return operator === "=" || random.below(4) === 0 ? { ...(inner as object), [key]: member } : inner;
}

test("an upload names exactly the panels that the viewer refuses", async ({ cluster }) => {
  const random = new SeededRandom(6);
  const sources = [
    null,
    "Loki",
    "Main",
    "$logs",
    "${metrics}",
    "-- Grafana --",
    { uid: "-- Mixed --" },
    { uid: "$logs" },
    { type: "mysql" },
    { type: "__expr__" },
  ];
  const panels = Array.from({ length: 600 }, (_, index): Partial<Panel> => {
    const { paths, supported } = random.pick(support.rules);
    const feature = withValueAt(random.pick(paths).split("/"), random.pick(["other", random.pick(supported.split(" "))]), random) as object;
    const target = { ...random.pick([{ expr: "up" }, { rawSql: "" }]), hide: random.below(2) === 0, datasource: random.pick(sources) };
    return { type: "stat", title: String(index), targets: [target], ...feature };
  });
  const list = [
    { name: "logs", type: "datasource", query: "loki" },
    { name: "metrics", type: "datasource", query: "prometheus" },
  ];
  const elements = Object.fromEntries(panels.map((panel) => [panel.title, elementOf(panel, random.pick(["v2", "v2alpha1"] as const))]));
  const timing = { start: 0, end: 60, now: 60, isRelative: true, scrapeInterval: 15 };
  for (const json of [
    { panels, templating: { list } },
    { elements, layout: gridOf(Object.keys(elements)) },
  ]) {
    const { rows, variables } = readDashboard(json);
    const scope = await resolveVariables(variables, { timing, chosen: new Map(), lookUp: async () => [] });
    const refused = rows
      .flatMap((row) => row.panels)
      .flatMap((panel) => {
        const result = attempt(() => {
          requireSupported(panel);
          return panel.type !== "text" && requestsOf(panel, scope, timing);
        });
        return result instanceof Error ? [`${panel.title} ${result.message}`] : [];
      });
    const named: { title: string; needs: string }[] = (await (await store(cluster, "features", json)).json()).data.unsupportedPanels;
    expect(named.map(({ title, needs }) => `${title} ${new Unsupported(needs).message}`).sort()).toEqual(refused.sort());
  }
});

test("a dashboard has its own time zone, and a switch", async ({ page, cluster, open }) => {
  const date = { fieldConfig: { defaults: { unit: "dateTimeAsIso" } } };
  const panels = [stat("Hour", "hour(vector($__from / 1000))"), stat("Date", "0", date), stat("Graph", "1", { type: "timeseries" })];
  await store(cluster, "days", { timezone: "utc", time: { from: "now/d", to: "now/d" }, panels });
  await open("dashboards", { workspace, name: "days" });
  await expect(page.locator(".reading")).toHaveText(["0", "1970-01-01 00:00:00"]);
  await page.locator(".u-over").hover({ position: { x: 4, y: 50 } });
  await expect(page.locator(".tile .label:visible")).toContainText(" 00:");
  await page.getByLabel("Time zone").selectOption("Browser time");
  await expect(page.locator(".reading")).toHaveText([/^[78]$/, "1969-12-31 16:00:00"]);
  await expect(page).toHaveURL(/timezone=browser/);
});

test("pages use the server's time when the browser's clock is wrong", async ({ page, cluster, open }) => {
  await store(cluster, "clock", { time: { from: "now-5m" }, panels: [{ type: "stat", targets: [{ expr: "fresh", instant: true }] }] });
  await writeRecent(cluster, "fresh");
  for (const minutes of [20, -600]) {
    await page.clock.setSystemTime(Date.now() + minutes * MINUTE_MS);
    await open("dashboards", { workspace, name: "clock" });
    await expect(page.locator(".reading")).toHaveText("7");
    await open("query", { workspace, "g0.expr": "fresh", "g0.tab": "graph", "g0.range_input": "5m" });
    await expect(page.getByRole("group", { name: "Legend" }).locator("td")).toHaveText(["fresh", "7", "7", "7"]);
  }
});

test("a singlestat counts null as zero, and a legend leaves NaN empty", async ({ page, cluster, open }) => {
  await write(cluster, { __name__: "spike" }, 60, (age) => (age > 1200 && age <= 1560 ? 100 : 0));
  const old = { type: "singlestat", interval: "1m", nullPointMode: "null as zero" };
  const graph = { type: "timeseries", fieldConfig: { defaults: { noValue: "0" } }, options: { legend: { calcs: ["min", "last"] } } };
  const panels = ["avg", "current"].map((valueName) => stat(valueName, "spike > 0", { ...old, valueName }));
  await store(cluster, "old", { panels: [...panels, stat("NaN", "7 * spike / spike", graph)] });
  await open("dashboards", { workspace, name: "old", ...HOUR });
  await expect(page.locator(".reading")).toHaveText(["10", "100"]);
  await expect(page.locator(".series-legend")).toHaveText(/Min: 7 Last:\s*$/);
});

test("an unknown layout, element or time zone leaves a dashboard usable", async ({ page, cluster, open }) => {
  const layout = resource("CarouselLayout", { slides: [rowsOf({ layout: gridOf(["a", "lost"]) })] });
  await store(cluster, "unknown", { elements: { a: elementOf(stat("A", "5")) }, layout, timeSettings: { timezone: "Mars" } });
  await open("dashboards", { workspace, name: "unknown" });
  await expect(page.locator(".reading")).toHaveText("5");
  await expect(tile(page, "lost")).toContainText('The dashboard has no element named "lost".');
  await expect(page.getByText('The time zone "Mars" is unknown.')).toBeVisible();
  await open("dashboards", { workspace, name: "unknown", timezone: "Venus" });
  await expect(page.getByText('The time zone "Venus" is unknown.')).toBeVisible();
  await page.getByLabel("Time zone").selectOption("UTC");
  await expect(page.getByText("is unknown.")).toBeHidden();
});

test("a stat is never cut, at any size and in any font", async ({ page, cluster, open }) => {
  const random = new SeededRandom(7);
  const panels = Array.from({ length: 36 }, (_, index) => {
    const noValue = Array.from({ length: random.below(13) }, () => random.pick([..."WMDOi0 "]))
      .join("")
      .trim();
    return stat(String(index), random.pick(["nothing", `vector(${1234 * 10 ** random.below(8)})`]), {
      gridPos: { x: 4 * (index % 6), y: 4 * Math.floor(index / 6), w: 1 + random.below(4), h: 2 + random.below(3) },
      fieldConfig: { defaults: { unit: "none", noValue } },
      options: { colorMode: random.pick(["value", "background"]), textMode: random.pick(["auto", "value_and_name"]) },
    });
  });
  await store(cluster, "digits", { panels });
  await open("dashboards", { workspace, name: "digits" });
  await expect(page.locator(".fitted")).toHaveCount(panels.length);
  const boxes = page.locator(".tile-body, .tile-note, .stat, .fitted");
  const cut = () => boxes.evaluateAll((all) => all.filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.textContent));
  for (const width of [1400, 1100, 400]) {
    await page.setViewportSize({ width, height: 1400 });
    for (const font of ["serif", "monospace", "sans-serif"]) {
      await page.locator(".fitted").evaluateAll((all, name) => all.forEach((text) => (text.style.fontFamily = name)), font);
      await expect.poll(cut, { message: `${font} at ${width} px`, timeout: 15_000 }).toEqual([]);
    }
  }
});

test("small tiles do not break words", async ({ page, cluster, open }) => {
  const kinds = [
    stat("Empty", "nothing"),
    stat("Text", "nothing", { fieldConfig: { defaults: { noValue: "Unavailable" } } }),
    stat("Refused", "1", { transformations: [{ id: "regression" }] }),
    { type: "text", options: { content: "Replication overview" } },
    { type: "piechart", targets: [{ expr: "1", legendFormat: "Uninterruptible" }] },
  ];
  await store(cluster, "small", { panels: kinds.flatMap((panel) => [1, 2, 3].map((w) => ({ ...panel, gridPos: { x: 3 * w, w, h: 3 } }))) });
  await open("dashboards", { workspace, name: "small" });
  await expect(page.locator(".tile[aria-busy=false]")).toHaveCount(15);
  const broken = await page.locator(".tile *").evaluateAll((elements) =>
    elements
      .flatMap((element) => [...element.childNodes])
      .flatMap((node) =>
        [...(node.nodeValue ?? "").matchAll(/\w+/g)].flatMap((word) => {
          const range = new Range();
          range.setStart(node, word.index);
          range.setEnd(node, word.index + word[0].length);
          return new Set([...range.getClientRects()].map(({ top }) => top)).size > 1 ? [word[0]] : [];
        }),
      ),
  );
  expect(broken).toEqual([]);
});
