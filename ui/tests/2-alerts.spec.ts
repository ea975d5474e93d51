import { execFileSync } from "node:child_process";
import { dirname, join } from "node:path";
import { expect } from "@playwright/test";
import { ROOT } from "./cluster";
import { confirm, press, test } from "./fixtures";

const CONFIGURATION = `route:
  receiver: nobody
  group_by: [alertname]
  routes:
    - matchers: ['team="storage"']
      receiver: storage-team
receivers: [{name: nobody}, {name: storage-team}]
`;

test("a silence that is created from an alert is seen by amtool", async ({ page, cluster, open }) => {
  await cluster.send("mimir/api/v1/alerts", JSON.stringify({ alertmanager_config: CONFIGURATION }));
  const annotations = { runbook: "javascript:alert(1)", summary: "<b>full</b>" };
  const labels = { alertname: "DiskFull", team: "storage" };
  await cluster.send("alertmanager/api/v2/alerts", [{ labels, annotations, generatorURL: "javascript:alert(2)" }]);
  await open("alerts");
  await expect(page.getByRole("article")).toContainText("javascript:alert(1)");
  await expect(page.getByRole("article")).toContainText("<b>full</b>");
  await expect(page.locator('a[href^="javascript"]')).toHaveCount(0);

  await press(page, "Silence");
  await expect(page.getByText("Matches 1 firing alert.")).toBeVisible();
  await page.getByLabel("Comment").fill("replacing the disk");
  await confirm(page, "Create silence");
  const amtool = join(dirname(process.env.FLOTILLA_CLIENTS ?? ""), "amtool");
  const url = `${cluster.url.replace("//", `//${ROOT.id}:${ROOT.secret}@`)}/alertmanager`;
  const silences = () => execFileSync(amtool, [`--alertmanager.url=${url}`, "silence", "query"], { encoding: "utf8" });
  expect(silences()).toMatch(/alertname="DiskFull" team="storage".*replacing the disk/);

  await page.getByRole("link", { name: "Why?" }).click();
  await expect(page.getByText(/It is silenced by root until .*: replacing the disk/)).toBeVisible();
  await page.getByRole("tab", { name: "Routing" }).click();
  await expect(page.getByRole("region", { name: "Routing tree" })).toContainText('team="storage"→storage-team');
  await page.getByRole("tab", { name: "History" }).click();
  await expect(page.getByText("silence set")).toBeVisible();
  await page.getByRole("tab", { name: "Silences" }).click();
  await press(page, "Expire");
  await confirm(page, "Expire");
  expect(silences()).not.toContain("replacing the disk");
});

test("a link in a notification opens the form of a silence", async ({ page, cluster, open }) => {
  await open("query");
  await page.goto(`${cluster.url}/workspaces/default/alertmanager/#/silences/new?filter=${encodeURIComponent('{alertname="A",b="c d"}')}`);
  await expect(page.getByRole("dialog").getByLabel("Matchers")).toHaveValue('{alertname="A",b="c d"}');
  await press(page, "Back");
  await expect(page).toHaveURL(/tab=silences$/);
});

test("a rule is validated, previewed and saved", async ({ page, cluster, open }) => {
  await cluster.write({ __name__: "queue_length" });
  await open("alerts", { tab: "editor" });
  const group = (expr: string) => `name: queues\nrules:\n  - alert: LongQueue\n    expr: ${expr}\n    for: 2m\n`;
  await page.getByLabel("Rule group").fill(group("queue_length >"));
  await expect(page.getByRole("alert")).toContainText("parse error");
  await page.getByLabel("Rule group").fill(group("queue_length > 10"));
  await press(page, "Preview over the last");
  await expect(page.getByText("it would have fired 1 time.")).toBeVisible();
  await press(page, "Save group");
  await confirm(page, "Save");
  await expect(page.getByRole("link", { name: "queue_length > 10" })).toBeVisible();
  await page.getByRole("link", { name: "Edit" }).click();
  await expect(page.getByLabel("Rule group")).toHaveValue(/LongQueue/);
});
