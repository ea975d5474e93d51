// A dialog says what will happen, and acts once.
import { expect } from "@playwright/test";
import { fill, test } from "./alerting";
import { confirm, loseNextResponse, press, signInAsRoot, submitImpatiently } from "./fixtures";

test.use({ expectedStatuses: /^(0|400|404|412)$/ });
test.beforeEach(({ page }) => signInAsRoot(page));

const HOUR_MS = 3_600_000;

interface Dialog {
  url: string;
  opener: string;
  fields?: Record<string, string>;
  submit: string;
  /** Returns how often it has acted. */
  count: () => Promise<number>;
}

test("every dialog that adds something does so once, despite repeated clicks and a lost response", async ({ page, cluster, workspace }) => {
  const name = workspace.id;
  const directory = async () => (await (await cluster.send("access")).json()).data as Record<string, Record<string, { user?: string }>>;
  const owned = (kind: string) => async () =>
    Object.values((await directory())[kind] ?? {}).filter(({ user }) => user === `0${name}`).length;
  const aliased = async () => (await (await cluster.send(`workspaces?alias=of-${name}`)).json()).workspaces as { workspaceId: string }[];
  const extensions = async () => {
    const [{ startsAt = "", endsAt = "" } = {}] = await workspace.silences();
    return Math.round((Date.parse(endsAt) - Date.parse(startsAt)) / HOUR_MS) - 2;
  };
  const [credentials, silences] = [workspace.url({ tab: "credentials" }, "access"), workspace.url({ tab: "silences" })];
  const dialogs: Dialog[] = [
    {
      url: workspace.url({}, "workspaces"),
      opener: "Create workspace",
      fields: { Alias: `of-${name}` },
      submit: "Create",
      count: async () => (await aliased()).length,
    },
    // The name puts this user first in the lists.
    {
      url: workspace.url({}, "access"),
      opener: "Create user",
      fields: { Name: `0${name}` },
      submit: "Create",
      count: async () => Object.keys((await directory()).users ?? {}).filter((user) => user.includes(name)).length,
    },
    { url: credentials, opener: "Create token", submit: "Create", count: owned("tokens") },
    { url: credentials, opener: "Create access key", submit: "Create", count: owned("keys") },
    {
      url: silences,
      opener: "New silence",
      fields: { Matchers: "A", Comment: "once" },
      submit: "Create silence",
      count: async () => (await workspace.silences()).length,
    },
    { url: silences, opener: "Extend", fields: { "Extend by": "1h" }, submit: "Extend", count: extensions },
  ];
  for (const { url, opener, fields = {}, submit, count } of dialogs) {
    await page.goto(url);
    await press(page, opener);
    for (const [label, text] of Object.entries(fields)) await page.getByRole("dialog").getByLabel(label).fill(text);
    await submitImpatiently(page, submit);
    if (url === credentials) await expect(page.getByRole("dialog")).toContainText("its secret cannot be shown again");
    expect(await count(), opener).toBe(1);
  }
  await cluster.send("access/delete-user", { name: `0${name}` });
  for (const { workspaceId } of await aliased()) await cluster.send(`workspaces/${workspaceId}`, undefined, "DELETE");
});

test("a silence that is changed after a lost response is stored once, as changed", async ({ page, workspace }) => {
  await page.goto(workspace.url({ tab: "silences", new: "1", filter: "Down", comment: "first" }));
  await loseNextResponse(page);
  await press(page, "Create silence");
  await expect(page.getByText("The change may have been made.")).toBeVisible();
  await page.getByLabel("Comment").fill("second");
  await press(page, "4h");
  await confirm(page, "Create silence");
  await expect(page.getByRole("article")).toHaveText([/second.*ends in (4h|3h5)/]);

  // With other matchers, an edit expires the silence and creates another.
  await press(page, "Edit");
  await page.getByLabel("Matchers").fill("Other");
  await loseNextResponse(page);
  await press(page, "Save silence");
  await press(page, "Merge");
  await page.getByLabel("Duration").fill("1h");
  await confirm(page, "Save silence");
  await expect(page.getByRole("article")).toHaveText([/^active.*Other.*ends in (1h|5\dm)/, /^expired/]);
});

test("a second attempt does not act on the row that has taken the place of the first", async ({ page, workspace }) => {
  const rules = ["first", "second"].map((regex) => ({ action: "labeldrop", regex }));
  await workspace.send("ingest-rules", { write_relabel_configs: rules }, "PUT");
  await page.goto(workspace.url({}, "cardinality"));
  await page.getByRole("row", { name: "first" }).getByRole("button", { name: "Remove" }).click();
  await submitImpatiently(page, "Remove");
  expect(await workspace.text("ingest-rules")).toContain("second");
});

test("the refusal of a dialog stays on the page when its row vanishes", async ({ page, workspace }) => {
  const route = "config/v1/rules/team";
  await workspace.send(route, "name: late\nrules: [{record: old, expr: up}]");
  await workspace.send(`${route}/late`, undefined, "DELETE");
  await page.goto(workspace.url({ tab: "rules" }));
  await press(page, "Show deleted groups");
  await press(page, "Restore");
  await workspace.send(route, "name: late\nrules: []");
  await confirm(page, "Restore");
  await expect(page.getByRole("alert").filter({ hasText: "Restore team / late?" })).toContainText("Nothing was restored");
  await press(page, "Dismiss");
  await expect(page.getByText("Nothing was restored")).toBeHidden();
});

test("a rename whose response is lost does not look like the deletion by someone else", async ({ page, workspace }) => {
  await workspace.send("config/v1/rules/team", "name: before\nrules: []");
  await page.goto(workspace.url({ tab: "editor", namespace: "team", group: "before" }));
  await page.getByLabel("Rule group").fill("name: after\nrules: []");
  await loseNextResponse(page);
  await press(page, "Save group");
  await confirm(page, "Save");
  await expect(page.getByText("That may have been your own save.")).toBeVisible();
  await expect(page.getByText("The change may have been made.")).toBeVisible();
});

test("a drop names the readers of the metric, and is applied once", async ({ page, workspace }) => {
  await workspace.write({ __name__: "doomed" }, [10, 1]);
  await workspace.send("config/v1/rules/team", "name: g\nrules: [{alert: Watcher, expr: doomed > 1}]");
  await page.goto(workspace.url({}, "cardinality"));
  await press(page, "Drop doomed");
  await expect(page.getByRole("dialog").getByRole("row", { name: "Watcher" })).toBeVisible();
  const changes = await loseNextResponse(page);
  await page.getByRole("button", { name: "Apply rule" }).dblclick();
  await expect(page.getByText("An ingest rule already drops this.")).toBeVisible();
  await expect(page.getByRole("button", { name: "Apply rule" })).toBeDisabled();
  await press(page, "Back");
  await expect(page.getByRole("region", { name: "Metrics" }).getByRole("row", { name: "doomed" })).toContainText("dropped");
  expect((await workspace.text("ingest-rules")).match(/doomed/g), changes.join()).toHaveLength(1);
});

test("the drain of one of three nodes says that redundancy ends", async ({ page, open }) => {
  await open("cluster");
  await page.getByRole("row", { name: "node-3" }).getByRole("button", { name: "Drain" }).click();
  await expect(page.getByRole("dialog")).toContainText("Its replicas will be removed, and the cluster will have no redundancy.");
});

test("the silence of a row matches that alert alone, and an abandoned form does not return", async ({ page, workspace }) => {
  const labels = { alertname: "Lag", cluster: "eu" };
  await workspace.fire({ labels }, { labels: { ...labels, shard: "7" } }, { labels: { alertname: "Q", i: "1" } });
  await page.goto(workspace.url({ filter: "Lag" }));
  const open = () => page.getByRole("article").filter({ hasNotText: "shard" }).getByRole("button", { name: "Silence" }).click();
  const matchers = page.getByLabel("Matchers");
  for (const leave of [() => press(page, "Back"), () => page.goBack(), () => page.keyboard.press("Escape")]) {
    await open();
    await expect(matchers).toHaveValue('alertname="Lag", cluster="eu", shard=""');
    await expect(page.getByLabel("Duration")).toHaveValue("2h");
    await matchers.fill('alertname=~".+"');
    await press(page, "1w");
    await leave();
    await expect(page.getByRole("dialog")).toBeHidden();
  }
  await open();
  await expect(page.getByText("Matches 1 firing alert.")).toBeVisible();
  await matchers.fill("alertname=Q i=1");
  await page.getByLabel("Comment").fill("as in a filter");
  await confirm(page, "Create silence");
  await fill(page, "Filter by", "alertname=Q i=1");
  await expect(page.getByRole("article")).toHaveText([/^silenced/]);
});
