import { expect, type Page } from "@playwright/test";
import { ROOT_AUTHORIZATION, type Cluster } from "./cluster";
import { confirm, press, test } from "./fixtures";

const workspace = "graphs";
const BASE = `workspaces/${workspace}`;

test.use({ expectedStatuses: /412/ });

async function put(cluster: Cluster, route: string, body: object) {
  const headers = { Authorization: ROOT_AUTHORIZATION, "Content-Type": "application/json" };
  const send = () => fetch(`${cluster.url}/${route}`, { method: "PUT", headers, body: JSON.stringify(body) });
  await expect.poll(async () => (await send()).status).toBeLessThan(500);
}

/** Writes series whose samples are 15 seconds apart and end a minute ago. */
async function write(cluster: Cluster, ...series: [Record<string, string>, number[]][]) {
  await put(cluster, `cluster/${BASE}`, { alias: "Zebra graphs" });
  const lines = series.map(([metric, values]) => {
    const timestamps = values.map((_, index) => Date.now() - 60_000 - (values.length - 1 - index) * 15_000);
    return `${JSON.stringify({ metric, values, timestamps })}\n`;
  });
  await cluster.send(`${BASE}/api/v1/import`, lines.join(""));
}

const legendRows = (page: Page) => page.getByRole("group", { name: "Legend" }).locator("tbody tr");
const picture = (page: Page) => page.locator("canvas").evaluate((canvas: HTMLCanvasElement) => canvas.toDataURL());

test("two queries share a graph whose options survive a reload", async ({ page, cluster, open }) => {
  await write(
    cluster,
    [{ __name__: "used_bytes", job: "disk", device: "a" }, [4096, 1024, 2048]],
    [{ __name__: "used_bytes", job: "disk", device: "b" }, [0, -1024, 3 << 20]],
  );
  await open("query", { workspace, "g0.expr": "used_bytes", "g0.step_input": "5s" });
  await expect(page.getByText('Common to all series: used_bytes{job="disk"}')).toBeVisible();
  await expect(legendRows(page)).toHaveText(['{device="a"}2 KiB1 KiB4 KiB', '{device="b"}3 MiB-1 KiB3 MiB']);
  await press(page, "Add query");
  await page.getByRole("textbox", { name: "PromQL expression" }).last().fill("max(used_bytes) / 0");
  await page.getByRole("button", { name: "Run" }).last().click();
  await expect(page.getByRole("img", { name: "Graph of 3 series" })).toBeVisible();
  for (const label of ["Stacked", "Log"]) {
    const before = await picture(page);
    await page.getByRole("checkbox", { name: label }).check();
    await expect.poll(() => picture(page)).not.toBe(before);
  }
  await press(page, "Presets");
  await page.getByRole("menuitem", { name: "Last 15m" }).click();
  await page.getByLabel("Unit").selectOption("none");
  await press(page, "Last");
  await page.reload();
  await expect(legendRows(page)).toHaveText([/^B: \{\}\+Inf/, /^A: \{device="b"\}3.146M/, /^A: \{device="a"\}2.048K/]);
  await expect(page.getByLabel("Range")).toHaveValue("15m");
  for (const label of ["Stacked", "Log"]) await expect(page.getByRole("checkbox", { name: label })).toBeChecked();
  await press(page, "Remove query A");
  await expect(page.getByRole("textbox", { name: "PromQL expression" })).toHaveText("max(used_bytes) / 0");
});

test("a failing query leaves the others, and a unit comes from metadata", async ({ page, cluster, open }) => {
  await put(cluster, `cluster/${BASE}`, { alias: "Zebra graphs" });
  const gauge = { dataPoints: [{ timeUnixNano: `${Date.now() - 60_000}000000`, asDouble: 2048 }] };
  const metrics = [{ name: "bytes_queued", unit: "By", gauge }];
  await cluster.send(`${BASE}/api/v1/otlp/v1/metrics`, { resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  await open("query");
  await page.route("**/query_range", (route) =>
    route.request().postData()?.includes("broken") ? route.fulfill({ body: "{" }) : route.continue(),
  );
  await page.goto(`${cluster.url}/${BASE}/graph?g0.expr=bytes_queued&g0.expr=broken&g0.display_mode=stacked`);
  await expect(legendRows(page)).toHaveText([/^A: bytes_queued.*2 KiB$/]);
  await expect(page.getByRole("alert").filter({ hasText: /^B: / })).toBeVisible();
  await expect(page.getByLabel("Stacked")).toBeChecked();
});

test("a table is sorted by value, with NaN last", async ({ page, open }) => {
  const values = ["10", "NaN", "9", "-Inf", "+Inf", "-2"];
  const query = values.map((value, index) => `label_replace(vector(${value}), "i", "${index}", "", "")`).join(" or ");
  await open("query", { "g0.expr": query, "g0.tab": "table" });
  const cells = page.locator("td[data-title=Value]");
  await press(page, "Value");
  await expect(cells).toHaveText(["+Inf", "10", "9", "-2", "-Inf", "NaN"]);
  await press(page, "Value");
  await page.reload();
  await expect(cells).toHaveText(["-Inf", "-2", "9", "10", "+Inf", "NaN"]);
});

test("a graph goes past 500 series on request", async ({ page, cluster, open }) => {
  await write(cluster, ...Array.from({ length: 600 }, (_, id): Parameters<typeof write>[1] => [{ __name__: "wide", id: `${id}` }, [id]]));
  await open("query", { workspace, "g0.expr": "wide" });
  await expect(page.getByRole("img", { name: "Graph of 500 series" })).toBeVisible();
  await press(page, "Load up to 2,500");
  await expect(page.getByRole("img", { name: "Graph of 600 series" })).toBeVisible();
  await page.goBack();
  await press(page, "Show the top 20");
  await expect(legendRows(page).first()).toContainText('{id="580"}');
});

test("a refresh waits for the last one and pauses while the page is hidden", async ({ page, open }) => {
  const answers: (() => Promise<void>)[] = [];
  await page.route("**/query_range", (route) => void answers.push(() => route.continue()));
  const answer = async (count: number) => {
    await expect.poll(() => answers.length).toBe(count);
    await answers.at(-1)?.();
    await expect(page.getByText("1 series, ")).toBeVisible();
  };
  const setVisibility = (value: string) =>
    page.evaluate((value) => {
      Object.defineProperty(document, "visibilityState", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange", { bubbles: true }));
    }, value);
  await page.clock.install();
  await open("query", { "g0.expr": "vector(1)", refresh: "5m" });
  await answer(1);
  for (let round = 0; round < 3; round++) await page.clock.fastForward("06:00");
  await answer(2);
  await setVisibility("hidden");
  for (let round = 0; round < 3; round++) await page.clock.fastForward("06:00");
  await expect(page.getByText("1 series, ")).toBeVisible();
  expect(answers).toHaveLength(2);
  await setVisibility("visible");
  await answer(3);
});

test("a page is saved, opened by link, protected from a concurrent change, and deleted", async ({ page, cluster, open }) => {
  const name = "<b>CPU</b> / 100%";
  const route = `${BASE}/pages/${encodeURIComponent(name)}`;
  await put(cluster, `cluster/${BASE}`, { alias: "Zebra graphs" });
  await open("query", { workspace, "g0.expr": "vector(1)", "g0.stacked": "1", "g1.expr": "vector(22)", "g1.tab": "1", refresh: "1m" });
  await press(page, "Save page");
  await page.getByRole("dialog").getByLabel("Name").fill(name);
  await confirm(page, "Save");
  expect([...new URL(page.url()).searchParams]).toEqual(Object.entries({ workspace, page: name }));

  await open("query", { workspace });
  await press(page, "Saved pages");
  await page.getByRole("link", { name }).click();
  await expect(page.getByRole("heading", { name })).toBeVisible();
  await expect(page.getByRole("cell", { name: "22" })).toBeVisible();
  await expect(page.getByRole("textbox")).toHaveCount(0);
  const topOf = async (title: string) => (await page.getByRole("region", { name: title }).boundingBox())?.y;
  expect(await topOf("vector(1)")).toBe(await topOf("vector(22)"));
  await press(page, "Time range: Saved time ranges");
  await press(page, "Last 3h");
  await expect(page.getByRole("link", { name: "Open in Query" }).first()).toHaveAttribute("href", /range_input=3h/);
  await press(page, "Edit");
  await expect(page.getByLabel("Stacked")).toBeChecked();
  await expect(page.getByLabel("Refresh")).toHaveValue("1m");

  await page.getByRole("checkbox", { name: "Log" }).check();
  await put(cluster, route, { panels: [{ expr: ["vector(3)"] }] });
  await page.reload();
  await expect(page.getByText("not saved")).toBeVisible();
  await press(page, "Save page");
  await press(page, "Save");
  await expect(page.getByText("Someone has changed or deleted this page")).toBeVisible();
  const stored = async () => (await (await cluster.send(route)).json()).data.panels[0];
  expect(await stored()).toEqual({ expr: ["vector(3)"] });
  await page.getByLabel("Overwrite").check();
  await put(cluster, route, { panels: [{ expr: ["vector(4)"] }] });
  await press(page, "Save");
  await expect(page.getByRole("button", { name: "Save", exact: true })).toBeEnabled();
  await expect(page.getByLabel("Overwrite")).not.toBeChecked();
  expect(await stored()).toEqual({ expr: ["vector(4)"] });
  await page.getByLabel("Overwrite").check();
  await confirm(page, "Save");
  expect(await stored()).toEqual({ expr: ["vector(1)"], tab: "graph", stacked: "1", log: "1" });

  await press(page, "Delete page");
  await confirm(page, "Delete");
  await expect(page.getByRole("cell", { name: "22" })).toBeVisible();
  await press(page, "Saved pages");
  await expect(page.getByText("This workspace has no saved pages.")).toBeVisible();
});

test("saved pages are offered only as far as a user may use them", async ({ page, cluster }) => {
  await put(cluster, `cluster/${BASE}`, { alias: "Zebra graphs" });
  const conditions = { "graph-reader": undefined, "graph-team": { StringEquals: { "aps:LabelMatchers": '{team="a"}' } } };
  for (const [name, Condition] of Object.entries(conditions)) {
    const Statement = { Effect: "Allow", Action: "aps:QueryMetrics", Resource: "*", Condition };
    const document = JSON.stringify({ Version: "2012-10-17", Statement });
    await cluster.send("access/create-user", { name });
    await cluster.send("access/put-inline-policy", { holder: { kind: "user", name }, name: "own", document });
    const { data } = await (await cluster.send("access/create-token", { user: name })).json();
    await page.goto(`${cluster.url}/${BASE}/graph?g0.expr=vector(7)&g0.tab=1`);
    await page.getByLabel("API token").fill(data.token);
    await press(page, "Sign in");
    await expect(page.getByRole("cell", { name: "7" })).toBeVisible();
    await expect(page.getByRole("button", { name: /^Saved? page/ })).toHaveText(Condition ? [] : ["Saved pages"]);
    await press(page, "Sign out");
    await expect(page.getByLabel("API token")).toBeVisible();
  }
});

test("200 workspaces are searched, and sorted by alias or usage", async ({ page, cluster, open }) => {
  await put(cluster, `cluster/${BASE}`, { alias: "Zebra graphs" });
  const point = { timeUnixNano: `${Date.now()}000000`, asDouble: 1 };
  const metrics = [{ name: "live", gauge: { dataPoints: [point] } }];
  await cluster.send(`${BASE}/api/v1/otlp/v1/metrics`, { resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  await page.route("**/access/caller*", async (route) => {
    const json = await (await route.fetch()).json();
    json.data.workspaces.push(...Array.from({ length: 200 }, (_, index) => ({ id: `ws-${index}`, alias: `zebra ${200 - index}` })));
    await route.fulfill({ json });
  });
  const requests = new Set<string>();
  page.on("request", (request) => request.url().includes("/workspaces/") && requests.add(`${request.url()} ${request.postData()}`));
  await open("workspaces");
  await page.getByLabel("Search workspaces").fill("ZEBRA");
  const aliases = page.locator("td[data-title=Alias]");
  await expect(aliases).toHaveText(Array.from({ length: 10 }, (_, index) => `zebra ${index + 1}`));
  await press(page, "Active series");
  await expect(aliases.first()).toHaveText("Zebra graphs");
  await expect(page.locator('td[data-title="Active series"]').first()).toHaveText(/^[1-9]/);
  expect(requests.size).toBeLessThan(15);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
