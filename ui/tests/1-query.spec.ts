import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "@playwright/test";
import { press, signInAsRoot, test } from "./fixtures";

const MARKUP = "<img src=x onerror=alert(1)><b>bold</b>";

test("a typed query is completed, drawn, zoomed and explained", async ({ page, cluster, open }) => {
  await cluster.write({ __name__: "temperature_celsius", room: "a" }, { __name__: "temperature_celsius", room: "b" });
  await open("query");
  await page.getByRole("textbox", { name: "PromQL expression" }).pressSequentially("temperature_c");
  await page.getByRole("option", { name: "temperature_celsius" }).click();
  await page.keyboard.press("Enter");
  const graph = page.getByRole("img", { name: "Graph of 2 series" });
  await expect(graph.locator("canvas")).toBeVisible();
  await expect(page).toHaveURL(/g0.expr=temperature_celsius/);

  await graph.hover({ position: { x: 500, y: 100 } });
  await page.mouse.down();
  await graph.hover({ position: { x: 900, y: 100 } });
  await page.mouse.up();
  await expect(page).toHaveURL(/g0.end_input=/);
  await press(page, "Now");
  await press(page, '{room="a"}');
  await expect(page.getByRole("img", { name: "Graph of 1 series" })).toBeVisible();

  await page.getByRole("main").getByRole("link", { name: "Explain" }).click();
  await expect(page.getByText("on shards", { exact: true })).toBeVisible();
  await expect(page.getByText("slowest")).toHaveCount(1);
});

test("a metric is found by its help text and drawn with its exemplars", async ({ page, cluster, open }) => {
  const point = { timeUnixNano: `${Date.now() - 60_000}000000`, asDouble: 1 };
  const sum = {
    aggregationTemporality: 2,
    isMonotonic: true,
    dataPoints: [{ ...point, exemplars: [{ ...point, traceId: "ab".repeat(16) }] }],
  };
  const metrics = [{ name: "traced", description: "Number of checkouts", sum }];
  await cluster.send("api/v1/otlp/v1/metrics", { resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  await open("query");
  await press(page, "Metrics");
  await page.getByLabel("Search names and help texts").fill("checkouts");
  await press(page, "traced_total");
  await page.getByLabel("Exemplars").click();
  await expect(page.getByRole("img", { name: "Graph of 1 series and 1 exemplar" })).toBeVisible();
  await press(page, "History");
  await expect(page.getByRole("menuitem")).toHaveText("traced_total");
});

test("label values stay text in the page and in CSV", async ({ page, cluster, open }) => {
  await cluster.write({ __name__: "untrusted", html: MARKUP, formula: "=1+1" });
  await open("query", { "g0.expr": "untrusted", "g0.tab": "table", "g1.expr": "untrusted" });
  await expect(page.getByText(MARKUP)).toHaveCount(2);
  await expect(page.locator("main img[src=x], main b")).toHaveCount(0);
  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Download CSV" }).first().click();
  expect(readFileSync(await (await download).path(), "utf8")).toContain(`"untrusted","'=1+1","${MARKUP}"`);
});

test("a Prometheus link works behind a path prefix and loads at most 400 kB", async ({ page, cluster }) => {
  await signInAsRoot(page);
  await cluster.write(...["1", "2", "+Inf"].map((le) => ({ __name__: "latency_bucket", le })));
  let bytes = 0;
  const proxy = createServer((incoming, outgoing) => {
    if (!incoming.url?.startsWith("/prefix/")) return void outgoing.writeHead(404).end();
    const forwarded = request(
      cluster.url + incoming.url.slice("/prefix".length),
      { method: incoming.method, headers: incoming.headers },
      (response) => {
        response
          .on("data", (chunk: Buffer) => (bytes += chunk.length))
          .pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers));
      },
    );
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const prefix = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}/prefix`;
  try {
    const response = await page.goto(`${prefix}/graph?g0.expr=latency_bucket&g0.tab=0&g1.expr=latency_bucket&g1.tab=heatmap`);
    expect(response?.headers()["content-security-policy"]).toMatch(/^default-src 'none'; script-src 'self'; style-src 'self' 'nonce-/);
    await expect(page.getByRole("img", { name: "Graph of 3 series" })).toBeVisible();
    await expect(page.getByRole("img", { name: "Heatmap of 3 buckets" })).toBeVisible();
    console.log(`The first load of the query page has ${bytes} bytes.`);
    expect(bytes).toBeLessThan(400_000);
  } finally {
    await page.close();
    proxy.close().closeAllConnections();
  }
});

test("a result of 100,000 series is cut with a note", async ({ page, open }) => {
  const result = Array.from({ length: 100_000 }, (_, index) => ({ metric: { index: String(index) }, value: [1, "1"] }));
  await page.route("**/api/v1/query", (route) => route.fulfill({ json: { status: "success", data: { resultType: "vector", result } } }));
  await open("query", { "g0.expr": "many", "g0.tab": "table" });
  await expect(page.getByText("The result has more than 10,000 series")).toBeVisible();
  await expect(page.locator("tbody tr")).toHaveCount(100);
});
