// What is shown is current, or says that it is not.
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect } from "@playwright/test";
import { fill, test } from "./alerting";
import { press, signInAsRoot } from "./fixtures";

test.use({ expectedStatuses: /^(0|404|500)$/ });
test.beforeEach(({ page }) => signInAsRoot(page));

test("every page says when its node hangs or fails, and no longer when it is back", async ({ page, workspace }) => {
  await workspace.send("pages/saved", { panels: [{ expr: ["vector(1)"] }] }, "PUT");
  await page.clock.install();
  await page.goto(workspace.url());
  const links = page.getByRole("navigation").getByRole("link");
  await expect(links.nth(10)).toBeVisible();
  const urls = await links.evaluateAll((all: HTMLAnchorElement[]) => all.map(({ href }) => href));
  const notice = page.getByRole("status").filter({ hasText: "This page is out of date." });
  // The clock of the page runs only when it is told to, and the node answers in real time.
  const after = (expectation: () => Promise<void>) =>
    expect(async () => {
      await page.clock.runFor(4000);
      await expectation();
    }).toPass({ intervals: [50], timeout: 60_000 });
  for (const [index, url] of [...urls, workspace.url({ page: "saved" }, "query")].entries()) {
    await page.goto(url);
    await expect(page.getByRole("heading", { level: 1 })).toBeVisible();
    await expect(page.getByText("Loading…")).toHaveCount(0);
    const held: (() => Promise<void>)[] = [];
    const hangs = index % 3 !== 2;
    await page.route("**", (route) => (hangs ? void held.push(() => route.continue()) : route.abort()));
    await after(() => expect(notice, url).toContainText(hangs ? "The node is not answering." : "has failed", { timeout: 1 }));
    await Promise.allSettled(held.splice(0).map((release) => release()));
    await page.unrouteAll({ behavior: "ignoreErrors" });
    await after(() => expect(notice, url).toBeHidden({ timeout: 1 }));
  }
});

test("an editor that could not reach its node recovers by itself", async ({ page, workspace }) => {
  await page.route("**/cost/keep", (route) => route.abort(), { times: 1 });
  await page.goto(workspace.url({ tab: "keep" }, "cost"));
  await expect(page.getByRole("alert")).toContainText("Cannot reach the node");
  await expect(page.getByLabel("Patterns")).toBeVisible();
});

test("each section of the cluster page stays if the request of another fails", async ({ page, open }) => {
  for (const route of ["nodes", "shards", "operators", "workspaces", "cold", "backup-jobs"]) {
    await page.route(`**/cluster/${route}`, (request) => request.fulfill({ status: 500, body: `no ${route}` }));
    await open("cluster");
    await expect(page.getByRole("alert")).toHaveText(`no ${route}`);
    await expect(page.getByRole("heading", { level: 2 })).toHaveCount(6);
    await page.unrouteAll();
  }
});

test("every graph ends at the end of its range", async ({ page, workspace }) => {
  await page.goto(workspace.url({}, ""));
  await expect(page.getByText("This workspace has no samples yet.")).toBeVisible();
  await workspace.write({ __name__: "level" }, ...Array.from({ length: 100 }, (_, n): [number, number] => [(100 - n) * 120, 10]), [1, 99]);
  await workspace.write({ __name__: "first" }, [0, 7]);
  await expect(page.getByText("This workspace has no samples yet.")).toBeHidden({ timeout: 20_000 });
  const legend = page.getByRole("group", { name: "Legend" });
  const cases = { level: "99", first: "7", "level @ end()": "99", "scalar(level)": "99", 'level{a!="end()"}': "99" };
  for (const [query, value] of Object.entries(cases)) {
    await page.goto(workspace.url({ "g0.expr": query, "g0.range_input": "30d" }, "query"));
    await expect(legend.locator("td[data-title=Last], td[data-title=Max]"), query).toHaveText([value, value]);
  }
  const panel = { type: "timeseries", targets: [{ expr: "level" }], options: { legend: { calcs: ["lastNotNull", "max"] } } };
  await workspace.send("dashboards/d", { panels: [panel] }, "PUT");
  await page.goto(workspace.url({ name: "d", from: "now-30d" }, "dashboards"));
  await expect(legend).toContainText(/Last.*: 99 Max: 99/);
});

test("a preview belongs to the text of the group, and follows its recording rules", async ({ page, workspace }) => {
  await workspace.write({ __name__: "queue", job: "a" }, [900, 50], [840, 50], [780, 1]);
  const group = (expr: string) =>
    `name: g\nrules:\n- {record: total, expr: sum(queue), labels: {team: db}}\n- {alert: Long, expr: '${expr}'}\n`;
  await page.goto(workspace.url({ tab: "editor" }));
  const preview = page.getByRole("region", { name: "Long" });
  const results = {
    "total > 10": "fired 1 time.",
    "total > 90": "fired 0 times.",
    'max_over_time(total[5m]) > 10 and on (team) label_replace(vector(1), "team", "db", "", "")': "fired 1 time.",
    'total{team="db"} > 10': "It reads the stored samples of total",
  };
  for (const [expr, result] of Object.entries(results)) {
    await page.getByLabel("Rule group").fill(group(expr));
    await expect(preview).toBeHidden();
    await press(page, "Preview over the last");
    await expect(preview).toContainText(result);
  }
});

test("Why follows an alert, and begins with the outcome of each integration", async ({ page, workspace }) => {
  const server = createServer((request, response) => response.writeHead(request.url === "/good" ? 200 : 400).end()).listen(0, "127.0.0.2");
  await once(server.unref(), "listening");
  const webhook_configs = ["good", "bad"].map((path) => ({ url: `http://127.0.0.2:${(server.address() as AddressInfo).port}/${path}` }));
  const config = {
    route: { receiver: "pager", group_by: ["alertname"], group_wait: "0s", group_interval: "1s" },
    receivers: [{ name: "pager", webhook_configs }],
  };
  await workspace.send("mimir/api/v1/alerts", JSON.stringify({ alertmanager_config: JSON.stringify(config) }));
  const broken = 'label_replace(vector(1), "a", "1", "", "") or vector(1)';
  const rules = [
    { alert: "DiskSoon", expr: "vector(1)", for: "1h" },
    { alert: "DiskBroken", expr: broken, labels: { a: "same" } },
  ];
  await workspace.send("config/v1/rules/team", JSON.stringify({ name: "g", interval: "1s", rules }));
  await workspace.silence({ alertname: "DiskFull" });
  await workspace.fire({ labels: { alertname: "DiskFull" } });
  await page.goto(workspace.url({ tab: "why" }));
  await fill(page, "Name or labels", "disk");
  const answer = page.getByRole("region", { name: "DiskFull" });
  await expect(answer).toContainText(/webhook\[0\]: nothing delivered\..*It is silenced by ada/);
  await workspace.send(`alertmanager/api/v2/silence/${(await workspace.silences())[0]?.id}`, undefined, "DELETE");
  await expect(answer).toContainText(/webhook\[0\]: last delivered at .*webhook\[1\]: nothing delivered\. The attempt at .* failed: .*400/);
  await expect(answer).not.toContainText("It is silenced");
  await expect(page.getByRole("region", { name: "DiskSoon" })).toContainText("it fires at the first evaluation from");
  await expect(page.getByRole("alert").filter({ hasText: "The rule DiskBroken is failing" })).toBeVisible();
  server.close();
});

test("the changes in progress include a scaling that has yet to begin, and no finished drain", async ({ page, cluster, workspace }) => {
  await workspace.write({ __name__: "m" }, [0, 1]);
  await page.route("**/cluster/operators", (route) => route.fulfill({ json: { data: [{ kind: "drain", name: "empty", replicas: 0 }] } }));
  await cluster.send(`cluster/workspaces/${workspace.id}/scale?shards=2`, undefined, "POST");
  await page.goto(workspace.url({}, "cluster"));
  const changes = page.getByRole("region", { name: "Changes in progress" });
  await expect(changes).toContainText(`Scaling ${workspace.id} to 2 shards at`);
  await expect(changes).not.toContainText("Draining");
});
