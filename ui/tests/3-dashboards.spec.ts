import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, type Locator, type Page } from "@playwright/test";
import { confirm, press, signInAsRoot, test } from "./fixtures";
import { Machine } from "./machine";

const machine = new Machine();

test.use({ expectedStatuses: /400/ });
test.beforeAll(() => machine.start());
test.afterAll(() => machine.stop());
test.beforeEach(({ page }) => signInAsRoot(page));

const open = (page: Page, params: Record<string, string> = {}) => page.goto(`${machine.url}/ui/dashboards?${new URLSearchParams(params)}`);
const tile = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
const stat = (title: string, expr: string, more = {}) => ({
  type: "stat",
  title,
  targets: [{ expr, instant: true }],
  gridPos: { h: 3 },
  ...more,
});

async function upload(page: Page, files: Record<string, string>) {
  await open(page);
  const inputs = Object.entries(files).map(([name, text]) => ({ name, mimeType: "application/json", buffer: Buffer.from(text) }));
  await page.locator("input[type=file]").setInputFiles(inputs);
  await expect(tile(page, "Grafana dashboards").getByRole("alert")).toHaveCount(inputs.length);
}

async function view(page: Page, title: string, dashboard: object) {
  await upload(page, { [title]: JSON.stringify({ title, time: { from: "now-15m", to: "now" }, ...dashboard }) });
  await page.getByRole("link", { name: title, exact: true }).click();
}

/** Opens all rows and scrolls through them. Returns the state of each panel. */
async function survey(page: Page) {
  await expect(page.locator(".tile").first()).toBeVisible();
  const closed = page.locator("h2 [aria-expanded=false]");
  while ((await closed.count()) > 0) await closed.last().dispatchEvent("click");
  await page.waitForFunction(
    () => {
      const busy = document.querySelector(".tile[aria-busy=true]");
      busy?.scrollIntoView();
      return !busy;
    },
    null,
    { polling: 200 },
  );
  return page.locator(".tile").evaluateAll((tiles) =>
    tiles.map((one) => ({
      title: one.ariaLabel,
      error: one.querySelector("[role=alert]")?.textContent,
      hasData: one.querySelector("canvas, .reading") !== null,
    })),
  );
}

/** Checks that a text such as `1.5 GiB` is the value, rounded to the digits shown. */
async function expectShown(element: Locator, value: number) {
  const [, number = "", decimals = "", unit = ""] = /^(-?\d+(?:\.(\d+))?) ?(.*)$/.exec((await element.textContent()) ?? "") ?? [];
  const size = { "": 1, "%": 0.01, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, TiB: 2 ** 40 }[unit] ?? NaN;
  expect(Math.abs(parseFloat(number) - value / size), `${number} ${unit} for ${value}`).toBeLessThanOrEqual(0.5001 / 10 ** decimals.length);
}

test("variables, repeats, zoom and rows are kept in the address", async ({ page }) => {
  await machine.write(
    ...["eu a.1", "eu ax1", "eu b(2", "us c"].map((text) => ({ __name__: "seats", zone: text.slice(0, 2), host: text.slice(3) })),
  );
  const list = [
    { name: "zone", type: "query", query: "label_values(seats, zone)" },
    { name: "host", type: "query", query: 'label_values(seats{zone="$zone"}, host)', multi: true, includeAll: true },
  ];
  const graph = (x: number) => ({ type: "timeseries", title: `Graph ${x}`, gridPos: { x }, targets: [{ expr: "seats" }] });
  const sum = 'sum(seats{host=~"$host"})';
  const row = { type: "row", title: "Hosts", collapsed: true, gridPos: { y: 20 }, panels: [stat("Host $host", sum, { repeat: "host" })] };
  await view(page, "Seats", { templating: { list }, panels: [stat("Sum", sum), graph(0), graph(12), row] });
  const readings = page.locator(".reading");
  await expect(readings).toHaveText(["120"]);
  await press(page, "host");
  for (const name of ["a.1", "b(2"]) await page.getByRole("option", { name }).click();
  await page.keyboard.press("Escape");
  await press(page, "Hosts");
  await page.reload();
  await expect(readings).toHaveText(["80", "40", "40"]);
  await expect(tile(page, "Host b(2")).toBeVisible();
  await press(page, "zone");
  await page.getByRole("option", { name: "us", exact: true }).click();
  await expect(tile(page, "Host c")).toContainText("40");

  const plot = tile(page, "Graph 0").locator(".u-over");
  await plot.hover({ position: { x: 200, y: 50 } });
  await expect(tile(page, "Graph 12").locator(".u-cursor-x")).toHaveAttribute("style", /translate\((199|200|201)px/);
  await expect(page.locator(".tile .label:visible")).toHaveText([/seats\{host=.*\n\d+$/]);
  await plot.dragTo(plot, { sourcePosition: { x: 200, y: 50 }, targetPosition: { x: 300, y: 50 } });
  await expect(page).toHaveURL(/from=\d+&to=\d+/);
  const value = String(await machine.valueOf('seats{host="c"}', Number(new URL(page.url()).searchParams.get("to")) / 1000));
  await expect(readings).toHaveText([value, value]);
  await tile(page, "Sum").getByRole("link", { name: "Open in Query" }).click();
  await expect(page.getByRole("textbox", { name: "PromQL expression" })).toHaveText('sum(seats{host=~"c"})');
  await expect(page.getByRole("cell", { name: value, exact: true })).toBeVisible();
});

test("only visible panels query, also at a refresh", async ({ page }) => {
  const queries: (string | null)[] = [];
  page.on("request", (request) => queries.push(new URLSearchParams(request.postData() ?? "").get("query")));
  await page.clock.install();
  await view(page, "Tall", {
    refresh: "1h",
    panels: [
      stat("Top", "time()"),
      { type: "text", gridPos: { h: 60 } },
      stat("Bottom", "", { type: "piechart", targets: [{ expr: "2" }, { expr: "6" }] }),
    ],
  });
  const shown = async () => Number(await tile(page, "Top").locator(".reading").textContent());
  const first = await shown();
  // The server's time is known to two seconds.
  await expect.poll(() => machine.valueOf("vector(time())")).toBeGreaterThan(first + 3);
  await page.clock.fastForward("01:00:00");
  await expect.poll(shown).toBeGreaterThan(first);
  expect(queries).not.toContain("2");
  await tile(page, "Bottom").scrollIntoViewIfNeeded();
  await expect(tile(page, "Bottom").locator("li")).toHaveText(["6: 6 (75%)", "2: 2 (25%)"]);
});

test("a panel says what it lacks, and text runs no script", async ({ page }) => {
  await machine.write(...["0.1", "1", "+Inf"].map((le) => ({ __name__: "wait_bucket", le })));
  const content =
    '**bold** [a](javascript:alert(1)) [b](/d/odd/x?var-a=1) <img src="/x" onerror="alert(1)"><script>alert(1)</script><i id="c" style="top:0" onclick="alert(1)">c</i>';
  const panels = [
    { type: "text", title: "<b>Text</b>", options: { content }, gridPos: { h: 2 } },
    stat("Map", "1", { type: "geomap" }),
    stat("Trend", "1", { transformations: [{ id: "regression" }] }),
    stat("Damaged", "1", { targets: 5 }),
    stat("Partial", "", { targets: [{ expr: "1" }, { expr: "sum(" }] }),
    { type: "heatmap", gridPos: { x: 12 }, targets: [{ expr: "wait_bucket", format: "heatmap" }] },
  ];
  await view(page, "Odd", { uid: "odd", panels, links: [{ title: "Script", url: "javascript:alert(1)" }] });
  await expect(page.locator(".tile [role=alert]")).toHaveText([
    /panel type "geomap"/,
    /transformation "regression"/,
    /damaged/,
    /parse error/,
  ]);
  await expect(page.locator(".reading, main :is(script, img, [onclick], #c, [href^=javascript])")).toHaveCount(0);
  await expect(tile(page, "<b>Text</b>").locator("p")).toHaveText("bold a b c");
  await page.getByRole("link", { name: "b", exact: true }).click();
  await expect(page).toHaveURL(/uid=odd&var-a=1/);
  await expect(page.getByRole("img", { name: "Heatmap of 3 buckets" })).toBeVisible();

  await upload(page, { "cut.json": '{"panels": [', "huge.json": " ".repeat(4 << 20) });
  await expect(tile(page, "Grafana dashboards").getByRole("alert")).toHaveText([/cut.json was not uploaded.*JSON/, /larger than 3 MiB/]);
  await page.getByRole("row", { name: "Odd" }).getByRole("button", { name: "Delete" }).click();
  await confirm(page, "Delete");
  await expect(page.getByRole("row", { name: "Odd" })).toBeHidden();
});

test("a built-in dashboard loads at most 400 kB and fits a phone", async ({ page }) => {
  await page.setViewportSize({ width: 390, height: 800 });
  await open(page, { workspace: "system", name: "flotilla-overview", from: "now-5m", refresh: "5s" });
  await expect(page.locator(".reading").first()).toHaveText(/^\d/);
  expect((await survey(page)).filter(({ error }) => error)).toEqual([]);
  expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(390);
  const sizes = await page.evaluate(() =>
    performance
      .getEntriesByType("resource")
      .filter(({ name }) => name.includes("/ui/"))
      .map((entry) => (entry as PerformanceResourceTiming).encodedBodySize),
  );
  expect(sizes.reduce((a, b) => a + b)).toBeLessThan(400_000);
});

test("public dashboards render and show the values of the API", { tag: "@conformance" }, async ({ page }) => {
  const directory = join(process.env.FLOTILLA_CONFORMANCE ?? "", "dashboards");
  const files = readdirSync(directory)
    .sort()
    .map((name) => [name.replace(".json", ""), readFileSync(join(directory, name), "utf8")] as const);
  await machine.writeKubernetesSeries(files.filter(([name]) => name.startsWith("k8s")).join());
  await upload(page, Object.fromEntries(files));
  const lastStep = () => Math.floor(Date.now() / 5000 - 1) * 5;
  await expect.poll(() => machine.valueOf('sum_over_time(up{job="node"}[20s])', lastStep())).toBeGreaterThan(2);
  const end = lastStep();
  await page.setViewportSize({ width: 1400, height: 2000 });
  const panels = [];
  for (const [name, json] of files) {
    await open(page, { name, from: `${end - 120}000`, to: `${end}000`, scrape_interval: name.startsWith("k8s") ? "15s" : "5s" });
    const found = await survey(page);
    expect(found).toHaveLength(json.split('"gridPos"').length - json.split('"type": "row"').length);
    panels.push(...found);
  }
  const [failed, filled] = [panels.filter(({ error }) => error), panels.filter(({ hasData }) => hasData)];
  console.log(`${panels.length - failed.length} of ${panels.length} panels render, ${filled.length} of them with data`);
  expect(failed.length / panels.length, JSON.stringify(failed)).toBeLessThanOrEqual(0.05);
  // The others need hardware or collectors that a machine may lack.
  expect(filled.length / panels.length).toBeGreaterThan(0.7);

  const [total, free] = ['node_memory_MemTotal_bytes{job="node"}', 'node_memory_MemFree_bytes{job="node"}'];
  const expected = {
    "CPU Cores": 'count(node_cpu_seconds_total{job="node", mode="idle"})',
    "CPU Busy": '1 - avg(rate(node_cpu_seconds_total{job="node", mode="idle"}[20s]))',
    "RAM Total": total,
    "RAM Used": `1 - node_memory_MemAvailable_bytes / ${total}`,
  };
  for (const [title, query] of Object.entries(expected))
    await expectShown(tile(page, title).locator(".reading"), await machine.valueOf(query, end));
  const legend = tile(page, "Memory").locator("tr", { hasText: "Unused" });
  for (const [title, name] of Object.entries({ Min: "min", Mean: "avg", Max: "max" })) {
    await expectShown(legend.locator(`[data-title=${title}]`), await machine.valueOf(`${name}_over_time(${free}[121s:5s])`, end));
  }
});
