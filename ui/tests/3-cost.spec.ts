import { expect, type Page } from "@playwright/test";
import { Cluster, ROOT_AUTHORIZATION } from "./cluster";
import { confirm, press, signInAsRoot, test } from "./fixtures";

const file = (name: string, text: string) => ({ name, mimeType: "application/json", buffer: Buffer.from(text) });
const openTab = (page: Page, name: string) => page.getByRole("tab", { name }).click();
const seriesOf = (__name__: string, count: number) => Array.from({ length: count }, (_, id) => ({ __name__, id: String(id) }));

test.use({ expectedStatuses: /^400$/ });

test("before the end of the observation no metric is unused, and a reader is offered no change", async ({ page, cluster }) => {
  const { workspaceId: workspace } = await (await cluster.send("workspaces", { alias: "cost" })).json();
  const line = JSON.stringify({ metric: { __name__: "unseen" }, values: [1], timestamps: [Date.now()] });
  await cluster.send(`workspaces/${workspace}/api/v1/import`, `${line}\n`);
  const document = JSON.stringify({
    Version: "2012-10-17",
    Statement: { Effect: "Allow", Action: ["aps:GetTsdbStatus", "aps:QueryMetrics", "aps:DescribeWorkspace"], Resource: "*" },
  });
  await cluster.send("access/create-user", { name: "accountant" });
  await cluster.send("access/put-inline-policy", { holder: { kind: "user", name: "accountant" }, name: "own", document });
  const { data } = await (await cluster.send("access/create-token", { user: "accountant" })).json();

  await page.goto(`${cluster.url}/ui/cardinality?workspace=${workspace}`);
  await page.getByLabel("API token").fill(data.token);
  await press(page, "Sign in");
  await page.getByRole("link", { name: "See which metrics are read" }).click();
  await expect(page.getByRole("note")).toContainText("It is too early to call a metric unused");
  await expect(page.getByRole("row", { name: "unseen" })).toContainText("unknown");
  await openTab(page, "Recommendations");
  await expect(page.getByText("Recommendations appear at the end of the observation period.")).toBeVisible();
  await openTab(page, "Dashboards");
  await expect(page.getByText("No dashboard has been uploaded.")).toBeVisible();
  await expect(page.getByRole("button", { name: "Upload" })).toHaveCount(0);
  await openTab(page, "Keep list");
  await expect(page.getByLabel("Patterns")).not.toBeEditable();
  await expect(page.getByRole("button", { name: "Save" })).toHaveCount(0);
});

test("queries, dashboards and the keep list take metrics off the recommendations", async ({ page }) => {
  const cluster = new Cluster();
  try {
    await cluster.start("--query.usage-observation=1s");
    const small = Array.from({ length: 30 }, (_, n) => ({ __name__: `small_${n}` }));
    await cluster.write(...seriesOf("idle", 9), ...seriesOf("queried", 7), ...seriesOf("shown", 5), ...seriesOf("kept", 3), ...small);
    for (const query of ["sum by (id) (queried)", 'count({job="none"})'])
      await cluster.send(`api/v1/query?${new URLSearchParams({ query })}`);
    const unused = async () => (await (await cluster.send("workspaces/default/cost?state=unused")).json()).data.metrics.length;
    await expect.poll(unused).toBe(33);
    await signInAsRoot(page);
    await page.goto(`${cluster.url}/ui/cost`);

    const metrics = page.getByRole("region", { name: "Metrics" });
    const names = metrics.locator("tbody").getByRole("link");
    await expect(metrics).toContainText("Showing 25 of 34");
    await page.getByLabel("Sort by").selectOption("Name");
    await expect(names.nth(1)).toHaveText("kept");
    await page.getByLabel("Sort by").selectOption("Most series");
    await expect(names.nth(1)).toHaveText("queried");
    await page.getByLabel("Search").fill("QUER");
    await expect(names).toHaveText(["queried"]);
    await press(page, "queries");
    await expect(page.getByRole("dialog").getByRole("row", { name: "About 1" })).toContainText("id");
    await press(page, "Close");
    await expect(page.getByRole("region", { name: "Broad readers" })).toContainText('job="none"');

    await openTab(page, "Dashboards");
    const panels = [{ targets: [{ expr: "rate(shown[$__rate_interval])" }, { expr: "sum(<b>broken" }] }];
    await page.locator("input[type=file]").setInputFiles([file("on call.json", JSON.stringify({ panels })), file("notes.json", "{")]);
    await expect(page.getByRole("alert")).toHaveText([/on call.json: .*1 unparsed expression/, /notes.json was not uploaded/]);

    await openTab(page, "Keep list");
    await page.getByLabel("Patterns").fill("up\nkept\nsmall_.*");
    const put = { method: "PUT", headers: { Authorization: ROOT_AUTHORIZATION }, body: '{"patterns": ["theirs"]}' };
    expect((await fetch(`${cluster.url}/workspaces/default/cost/keep`, put)).status).toBe(200);
    await page.reload();
    await expect(page.getByRole("alert")).toContainText("theirs");
    await expect(page.getByRole("button", { name: "Save" })).toBeDisabled();
    await page.getByLabel("Keep mine").check();
    await press(page, "Merge");
    await press(page, "Save");
    await expect(page.getByRole("button", { name: "Discard draft" })).toBeHidden();

    await openTab(page, "Recommendations");
    const rows = page.getByRole("region", { name: "Recommendations" }).locator("tbody tr");
    await expect(rows).toHaveText([/idle.*Drop new samples.*9 series/, /queried.*Keep for 7 days/]);
    await expect(page.getByText("cost plan --workspace default")).toBeVisible();
    await expect(page.getByRole("region", { name: "Unparsed expressions" })).toContainText("sum(<b>broken");

    await openTab(page, "Dashboards");
    await page.getByRole("row", { name: "on call" }).getByRole("button", { name: "Delete" }).click();
    await confirm(page, "Delete");
    await openTab(page, "Metrics");
    await page.getByLabel("State").selectOption("unused");
    await expect(names).toHaveText(["idle", "shown"]);
    await page.close();
  } finally {
    await cluster.stop();
  }
});
