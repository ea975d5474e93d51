import { expect } from "@playwright/test";
import { checkLayout, fill, test } from "./alerting";
import { confirm, press, signInAsRoot } from "./fixtures";

const HOUR_MS = 3_600_000;

test.use({ expectedStatuses: /^(400|412)$/ });

test("any label survives the way from an alert to a silence and through an edit", async ({ page, workspace }) => {
  const values = { quotes: 'say "hi", {a="b"}', path: "C:\\new\\table\\", lines: "a\nb\r\n\tc\u0001\u2028", padded: " x ", regex: "a.*(" };
  const labels = { alertname: "Odd", ...values, "größe.日本 🚀": "ü\n\\", 'a="b",c': "}" };
  await workspace.fire({ labels }, { labels: { ...labels, lines: "other" } });
  await signInAsRoot(page);
  await page.goto(workspace.url());
  const odd = page.getByRole("article").filter({ hasNotText: "other" });
  await odd.getByRole("button", { name: "Silence" }).click();
  await expect(page.getByText("Matches 1 firing alert.")).toBeVisible();
  await expect(page.getByLabel("Comment")).toBeFocused();
  await page.getByLabel("Comment").fill("first\nsecond");
  await confirm(page, "Create silence");
  await expect(odd).toContainText("Silenced by root");
  const [created] = await workspace.silences();
  expect(Object.fromEntries(created?.matchers.map(({ name, value }) => [name, value]) ?? [])).toEqual(labels);
  expect(created).toMatchObject({ comment: "first\nsecond", createdBy: "root", status: { state: "active" } });

  await odd.getByRole("link", { name: "Why?" }).click();
  await expect(page.getByText("It is silenced by root")).toHaveCount(1);
  await page.goBack();
  await page.getByRole("link", { name: "Silenced by root" }).click();
  await press(page, "Edit");
  await page.getByLabel("Comment").fill("edited");
  await confirm(page, "Save silence");
  expect(await workspace.silences()).toEqual([{ ...created, comment: "edited", updatedAt: expect.any(String) }]);
  await page.getByRole("link", { name: "1 alert" }).click();
  await expect(page.getByRole("article")).toHaveText([/silenced/]);
});

test("the preview follows the matchers of Alertmanager", async ({ page, workspace }) => {
  await workspace.fire(
    { labels: { alertname: "Disk", instance: "db-1", note: "a\\tb" } },
    { labels: { alertname: "Disk", instance: "db-10", note: "a\tb" } },
    { labels: { alertname: "DiskSlow", instance: "Ünit 2", note: "a\tb" } },
    { labels: { alertname: "Bare" } },
  );
  await signInAsRoot(page);
  await page.goto(workspace.url({ tab: "silences", new: "1" }));
  const counts = {
    Disk: 2,
    'instance=~"db-\\d"': 1,
    'instance=~"db-[[:digit:]]+"': 2,
    "instance=Ünit 2": 1,
    'instance=~"db"': 0,
    '{instance=~"\\p{Lu}.*",}': 1,
    'instance!="db-1"': 3,
    'note="a\\tb"': 1,
    '"note"="a\\tb"': 2,
    '"instance"="\\xc3\\x9cnit\\0402"': 1,
  };
  for (const [matchers, count] of Object.entries(counts)) {
    await page.getByLabel("Matchers").fill(matchers);
    await expect(page.getByRole("region", { name: "Preview" }), matchers).toContainText(`Matches ${count} firing`);
  }
  await page.getByLabel("Matchers").fill('instance=~"(?=db).*"');
  await expect(page.getByRole("region", { name: "Preview" }).getByRole("alert")).toContainText("regexp");
  await page.getByLabel("Matchers").fill('instance="db');
  await expect(page.getByText("These are not valid matchers.")).toBeVisible();
  await expect(page.getByRole("region", { name: "Preview" })).toBeHidden();
});

test("a silence is scheduled, found, extended, expired and recreated", async ({ page, workspace }) => {
  await workspace.silence({ alertname: "Other" });
  await signInAsRoot(page);
  await page.goto(workspace.url({ tab: "silences" }));
  await press(page, "New silence");
  await page.getByLabel("Matchers").fill('instance=~"db-.*"');
  await page.getByLabel("Start").fill("2099-03-01T22:00");
  await page.getByLabel("End", { exact: true }).fill("2099-03-01T21:00");
  await page.getByLabel("Comment").fill("Maintenance window");
  await press(page, "Create silence");
  await expect(page.getByRole("alert")).toHaveText("The end must be in the future and after the start.");
  await press(page, "4h");
  await expect(page.getByLabel("End", { exact: true })).toHaveValue("2099-03-02T02:00");
  await confirm(page, "Create silence");
  const rows = page.getByRole("article");
  await expect(rows).toHaveText([/^active/, /^scheduled.*from 2099-03-01 22:00:00 to 2099-03-02 02:00:00/]);
  await checkLayout(page, "silences");

  for (const [search, found] of Object.entries({ ada: /Other/, maintenance: /db-/, "alertname=~O.*": /Other/, "instance=db-7": /db-/ })) {
    await fill(page, "Search by", search);
    await expect(rows).toHaveText([found]);
  }
  await press(page, "Extend");
  await page.getByLabel("Extend by").fill("1d");
  await confirm(page, "Extend");
  await expect(rows).toContainText("from 2099-03-01 22:00:00 to 2099-03-03 02:00:00");
  await press(page, "Expire");
  await confirm(page, "Expire");
  await press(page, "Recreate");
  await confirm(page, "Create silence");
  await expect(rows).toHaveText([/^active.*Maintenance window.*ends in (2h|1h5)/, /^expired/]);
  await press(page, "1 expired");
  await expect(rows).toHaveCount(1);
});

test("the form keeps its draft, and does not overwrite a concurrent edit", async ({ page, workspace }) => {
  await workspace.silence({ alertname: "Down" }, { annotations: { ticket: "OPS-1" } });
  const [first] = await workspace.silences();
  const extend = async (hours: number) => {
    const endsAt = new Date(Date.now() + hours * HOUR_MS).toISOString();
    await workspace.send("alertmanager/api/v2/silences", { ...first, endsAt });
    return endsAt;
  };
  await signInAsRoot(page);
  await page.goto(workspace.url({ tab: "silences" }));
  await press(page, "Edit");
  await page.getByLabel("Comment").fill("mine");
  await extend(5);
  await page.reload();
  await expect(page.getByLabel("Comment")).toHaveValue("mine");
  await expect(page.getByRole("alert")).toContainText("It was changed while you were editing");
  await expect(page.getByRole("button", { name: "Save silence" })).toBeDisabled();
  await checkLayout(page, "conflict");
  await press(page, "Merge");

  // This change arrives after the form has checked for one, so only the node can detect it.
  let endsAt = "";
  await page.route("**/api/v2/silences", async (route) => {
    if (route.request().method() === "POST" && !endsAt) endsAt = await extend(9);
    await route.continue();
  });
  await press(page, "Save silence");
  await expect(page.getByRole("region", { name: "Their changes" })).toContainText("+ end: ");
  expect(await workspace.silences()).toMatchObject([{ comment: "known", endsAt }]);
  await press(page, "Merge");
  await confirm(page, "Save silence");
  expect(await workspace.silences()).toMatchObject([{ id: first?.id, comment: "mine", endsAt, annotations: { ticket: "OPS-1" } }]);

  await press(page, "Edit");
  await expect(page.getByLabel("Comment")).toHaveValue("mine");
  await expect(page.getByRole("button", { name: "Discard draft" })).toBeHidden();
  await page.getByLabel("Comment").fill("a mistake");
  await press(page, "Discard draft");
  await expect(page.getByLabel("Comment")).toHaveValue("mine");
});
