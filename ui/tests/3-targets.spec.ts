import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { Cluster } from "./cluster";
import { press, signInAsRoot, test } from "./fixtures";

const config = (address: string) => `
global: { scrape_interval: 2s }
rule_files: [rules.yml]
scrape_configs:
  - { job_name: healthy, static_configs: [{ targets: ["${address}"] }] }
  - { job_name: other, nomad_sd_configs: [{ server: "${address}" }] }
  - job_name: teams
    static_configs:
      - { targets: ["${address}"], labels: { team: "<b>a</b>" } }
      - { targets: ["${address}"], labels: { team: b, __metrics_path__: /missing } }
      - { targets: ["${address}"], labels: { team: c } }
    relabel_configs:
      - { source_labels: [team], target_label: owner }
      - { source_labels: [team], regex: c, action: drop }
`;

test("a workspace without targets shows how to start scraping", async ({ page, open }) => {
  await open("targets");
  await expect(page.getByRole("region", { name: "No scrape targets" })).toContainText("--prometheus-config");
});

test("targets show their health, their errors and their relabeling, and the rules of the file are read-only", async ({ page }) => {
  const exporter = createServer((request, response) =>
    response.writeHead(request.url === "/metrics" ? 200 : 404, { "Content-Type": "text/plain; version=0.0.4" }).end("m 1\n"),
  );
  await once(exporter.listen(0, "127.0.0.1"), "listening");
  const [cluster, directory] = [new Cluster(), mkdtempSync(join(tmpdir(), "flotilla-targets-"))];
  try {
    const file = join(directory, "prometheus.yml");
    writeFileSync(file, config(`127.0.0.1:${(exporter.address() as AddressInfo).port}`));
    writeFileSync(join(directory, "rules.yml"), "groups: [{ name: own, rules: [{ record: r, expr: m }] }]");
    await cluster.start(`--scrape.config-file=${file}`);
    await signInAsRoot(page);
    await page.goto(`${cluster.url}/ui/targets?workspace=default`);
    await expect(page.getByRole("alert").filter({ hasText: "nomad_sd_configs" })).toBeVisible();
    const first = page.getByRole("button", { expanded: false }).filter({ hasText: "▸" }).first();
    await expect(first).toContainText(/teams.*1 down.*1 up.*1 dropped/);
    await first.click();
    const rows = page.getByRole("region", { name: "teams" }).locator("tbody tr");
    await expect(rows).toHaveText([/404.*down.*node-\d/, /<b>a<\/b>.*up/]);

    await page.getByLabel("Search by").fill("owner=b");
    await page.keyboard.press("Enter");
    await expect(rows).toHaveCount(1);
    const hint = page.getByText("Only = compares a label");
    await page.getByLabel("Search by").fill("owner!=b");
    await page.keyboard.press("Enter");
    await expect(hint).toBeVisible();
    for (const [search, found] of Object.entries({ 'owner="<b>a</b>"': /<b>a/, '{job="teams", owner="b"}': /404/ })) {
      await page.getByLabel("Search by").fill(search);
      await page.keyboard.press("Enter");
      await expect(rows).toHaveText([found]);
      await expect(hint).toBeHidden();
    }
    await press(page, "Steps");
    await expect(page.getByRole("region", { name: "Step 1" })).toContainText('+ owner="b"');
    await expect(page.getByRole("region", { name: "Step 2" })).toContainText("no change");

    await page.goto(`${cluster.url}/ui/targets?workspace=default&show=dropped`);
    await press(page, "Steps");
    await expect(page.getByRole("region", { name: "Step 2" })).toContainText("drops the target");

    await page.goto(`${cluster.url}/ui/alerts?tab=rules`);
    const group = page.getByRole("region", { name: "rules.yml / own" });
    await expect(group).toContainText("From prometheus.yml");
    await expect(group.getByText(/^(Edit|Delete)$/)).toHaveCount(0);
    await group.getByRole("link", { name: "View" }).click();
    await expect(page.getByRole("note")).toContainText("comes from prometheus.yml");
    await expect(page.getByText("The group is valid")).toBeVisible();
    await expect(page.getByLabel("Rule group")).not.toBeEditable();
    await expect(page.getByRole("button", { name: "Save group" })).toHaveCount(0);
  } finally {
    await page.close();
    await cluster.stop();
    exporter.close();
    rmSync(directory, { recursive: true });
  }
});
