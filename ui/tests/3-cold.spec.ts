import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, type Page } from "@playwright/test";
import { Cluster } from "./cluster";
import { confirm, press, signInAsRoot, test as base } from "./fixtures";

const DAY_MS = 86_400_000;

const test = base.extend<{ tiered: Cluster }>({
  tiered: async ({ page }, provide) => {
    const [cluster, store] = [new Cluster(), mkdtempSync(join(tmpdir(), "flotilla-cold-"))];
    try {
      await cluster.start(`--cold.url=file://${store}`, "--cold.after=off", "--cold.settle=1s");
      await signInAsRoot(page);
      await provide(cluster);
      await page.close();
    } finally {
      await cluster.stop();
      rmSync(store, { recursive: true });
    }
  },
});

async function setAge(page: Page, cluster: Cluster, days: string, shown: string) {
  await page.goto(`${cluster.url}/ui/workspaces`);
  await press(page, "Edit settings");
  await page.getByLabel("Age of cold data in days").fill(days);
  await confirm(page, "Save");
  await expect(page.getByRole("row", { name: `Age of cold data ${shown}` })).toBeVisible();
  await page.goto(`${cluster.url}/ui/cluster`);
}

test("days move to the cold store and back with the setting of the workspace", async ({ page, tiered }) => {
  const timestamps = [11, 10].map((days) => Date.now() - days * DAY_MS);
  await tiered.send("api/v1/import", `${JSON.stringify({ metric: { __name__: "old" }, values: [1, 2], timestamps })}\n`);
  const row = page.getByRole("region", { name: "Cold tier" }).getByRole("row", { name: /^default/ });
  await setAge(page, tiered, "3", "3 days");
  await expect(row.getByRole("cell")).toHaveText(["default", "3d", "0", /B/, "2", /[1-9].*B/, "up to date"]);
  await setAge(page, tiered, "", "default");
  await expect(row.getByRole("cell")).toHaveText(["default", "off", "2", /B/, "0", "0 B", "up to date"]);
});

test("the status names the flag, and shows problems and damage", async ({ page, open }) => {
  await open("cluster");
  const section = page.getByRole("region", { name: "Cold tier" });
  await expect(section).toContainText("set --cold.url");
  const counts = { localDays: 1, localBytes: 1, coldDays: 1, coldBytes: 1, waitingDays: 2, thawingDays: 0 };
  const damaged = [{ day: "2026-01-02", shard: 4, error: "<b>missing</b>" }];
  const workspaces = [{ id: "w", afterSeconds: 86400, ...counts, damaged, lastError: null, unansweredShards: [5] }];
  const data = { isConfigured: true, isReadOnly: false, storeId: "s", problems: ["the store is down"], workspaces };
  await page.route("**/cluster/cold", (route) => route.fulfill({ json: { data } }));
  await page.reload();
  for (const text of ["the store is down", "2 days to move", "2026-01-02 is damaged in shard 4: <b>missing</b>", "lack 1 shard"])
    await expect(section).toContainText(text);
});
