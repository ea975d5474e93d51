// The files share one cluster and run in the order of their names. This one is last because it kills nodes.
import { expect } from "@playwright/test";
import { confirm, loseNextResponse, press, test } from "./fixtures";

test.use({ expectedStatuses: /^0$/ });

test("a backup is started once despite a lost response, and listed", async ({ page, open, cluster }) => {
  await open("cluster");
  const backups = page.getByRole("region", { name: "Backups" });
  await press(page, "List stored backups");
  await expect(backups).toContainText("The store has no backups.");
  await press(page, "Back up now");
  await loseNextResponse(page);
  await page.getByRole("dialog").getByRole("button", { name: "Back up now" }).click();
  await expect(backups).toContainText("succeeded");
  await confirm(page, "Back up now");
  expect((await (await cluster.send("cluster/backup-jobs")).json()).data).toHaveLength(1);
  await expect(backups).toContainText("succeeded");
  await expect(
    backups
      .getByRole("table")
      .last()
      .getByRole("cell", { name: /default/ }),
  ).toBeVisible();
});

test("an incomplete job and a damaged backup say so", async ({ page, open }) => {
  const started = new Date().toISOString();
  const leftOut = [{ workspace: "ws-1", reason: "its key is disabled" }];
  const job = { kind: "create", backup: "b", state: "succeeded", started, error: null, bytes: 1, leftOut };
  const backup = { id: "b", finished: started, damage: "an object is missing", verification: { started, error: "it is damaged" } };
  await page.route("**/cluster/backup-jobs", (route) => route.fulfill({ json: { data: [job] } }));
  await page.route("**/cluster/backups", (route) => route.fulfill({ json: { data: [backup] } }));
  await open("cluster", { backups: "1" });
  await expect(page.getByRole("cell", { name: "incomplete Left out ws-1: its key is disabled" })).toBeVisible();
  await expect(page.getByRole("cell", { name: "damaged an object is missing" })).toBeVisible();
});

test("a workspace is scaled after a confirmation", async ({ page, open }) => {
  await open("cluster");
  const shards = page.getByRole("region", { name: "Shards" }).getByRole("cell", { name: "default", exact: true });
  await expect(shards).toHaveCount(1);
  await press(page, "Scale workspace");
  await page.getByRole("dialog").getByLabel("Shards").fill("4");
  await confirm(page, "Scale");
  await expect(shards).not.toHaveCount(1);
});

test("Home and Alerts report failing receivers until the configuration is repaired", async ({ page, cluster, open }) => {
  const configure = (integrations: object, prefix = "") => {
    const config = { route: { receiver: "pager", group_wait: "0s" }, receivers: [{ name: "pager", ...integrations }] };
    return cluster.send(`${prefix}mimir/api/v1/alerts`, JSON.stringify({ alertmanager_config: JSON.stringify(config) }));
  };
  // Without a configuration of its own, `system` would send the built-in alerts that earlier tests cause to the failing receiver.
  await configure({}, "workspaces/system/");
  await configure({ webhook_configs: [{ url: `${cluster.url}/no-such-hook` }] });
  await cluster.send("alertmanager/api/v2/alerts", [{ labels: { alertname: "Unheard" } }]);
  for (const [name, verdict] of Object.entries({
    cluster: "The cluster is degraded.",
    "": "This workspace is degraded.",
    alerts: "This workspace is degraded.",
  })) {
    await open(name);
    const banner = page.getByRole("status").filter({ hasText: verdict });
    await expect(banner).toContainText("Some notifications are not being delivered. Users may miss alerts");
    await expect(banner).toContainText(/The receiver pager is failing for \d+ of \d+ alerts? in default/);
    await expect(banner).toContainText("Last failure in this workspace: pager / webhook[0]");
  }
  await page.getByRole("link", { name: "Runbook" }).click();
  await expect(page.getByRole("region", { name: "FlotillaNotificationFailures" })).toContainText("flotilla ctl alerts history");
  await open("", { workspace: "system" });
  await expect(page.getByRole("status").filter({ hasText: "This workspace is healthy." })).toBeVisible();
  await expect(page.getByText("degraded")).toBeHidden();
  await open("alerts");
  await expect(page.getByText("This workspace is degraded.")).toBeVisible();
  await configure({});
  await expect(page.getByText("This workspace is degraded.")).toBeHidden();
});

test("a banner names a workspace by its alias", async ({ page, open }) => {
  const id = "ws-1b4e28ba-2fa1-41d2-883f-0016d3cca427";
  const problem = { kind: "rules_failing", summary: "", impact: `Users cannot evaluate rules in workspace ${id}.`, runbook: "" };
  const workspaces = [{ id: "default" }, { id, alias: "<b>$& shop" }];
  const additions = { "access/caller*": { workspaces }, "cluster/status": { problems: [problem] } };
  for (const [path, fields] of Object.entries(additions)) {
    await page.route(`**/${path}`, async (route) => {
      const { data } = (await (await route.fetch()).json()) as { data: object };
      await route.fulfill({ json: { data: { ...data, ...fields } } });
    });
  }
  await open("cluster");
  await expect(page.getByText("Users cannot evaluate rules in workspace <b>$& shop.")).toBeVisible();
  await page.unrouteAll({ behavior: "wait" });
});

test("a page says when its node hangs", async ({ page, cluster, open }) => {
  await open("targets");
  await expect(page.getByRole("region", { name: "No scrape targets" })).toBeVisible();
  cluster.signal(0, "SIGSTOP");
  await expect(page.getByText("The node is not answering.")).toBeVisible();
  cluster.signal(0, "SIGCONT");
  await expect(page.getByText("This page is out of date.")).toBeHidden();
});

test("the cluster page reports a killed node", async ({ page, cluster, open }) => {
  await open("cluster");
  await expect(page.getByText("The cluster is healthy: 3 nodes with full redundancy.")).toBeVisible();
  await cluster.kill(2);
  await expect(page.getByRole("status").filter({ hasText: "The cluster is degraded." })).toContainText("node-3 is unreachable.");
  await expect(page.getByRole("region", { name: "Nodes" }).getByRole("row", { name: "node-3" })).toContainText("unreachable");
});

test("without two of three nodes, no page shows a leader or keeps loading", async ({ page, cluster, open }) => {
  await open("");
  const firing = page.locator("div:has(> p:text-is('Firing alerts')) > .stat");
  await expect(firing).toHaveText(/^\d+$/);
  await cluster.kill(1);
  await cluster.kill(2);
  await expect(page.getByText("This page is out of date.")).toBeVisible();
  await expect(firing).toHaveText("–");
  await open("cluster");
  await expect(page.getByRole("status").filter({ hasText: "The cluster is down." })).toContainText("Users cannot write, query");
  const shards = page.getByRole("region", { name: "Shards" });
  await expect(shards.getByText("no leader").first()).toBeVisible();
  await expect(shards.getByText(/^(leader|follower)$/)).toHaveCount(0);

  const alertTabs = ["rules", "editor", "silences", "routing", "history", "alerts"].map((tab) => ["alerts", { tab }] as const);
  const others = ["", "explain", "targets", "cardinality", "cost", "workspaces", "access"].map((name) => [name, {}] as const);
  for (const [name, params] of [...others, ["query", { "g0.expr": "up" }] as const, ...alertTabs]) {
    await open(name, params);
    await expect(page.getByRole("status").filter({ hasText: /(cluster|workspace) is down/ })).toContainText(
      /is down\.node-[23] and node-[23] are unreachable\..*majority of/,
    );
    await expect(page.getByText("Loading…")).toHaveCount(0, { timeout: 10_000 });
  }
  await expect(page.getByRole("alert")).toContainText("unavailable");

  await open("query", { workspace: "system", "g0.expr": "count(flotilla_disk_full)" });
  await expect(page.getByRole("note")).toContainText("the data of the remaining nodes");
  await expect(page.getByText(/stale read: .* the result is complete up to/)).toBeVisible();
});
