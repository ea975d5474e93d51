// Values and names are right.
import { readFileSync } from "node:fs";
import { expect } from "@playwright/test";
import { checkLayout, fill, test } from "./alerting";
import { confirm, press, signInAsRoot } from "./fixtures";

test.use({ expectedStatuses: /^400$/ });

test("limits are shown exactly, and no number field answers in the words of a program", async ({ page, workspace }) => {
  await signInAsRoot(page);
  await workspace.send("limits", { query_rate: 0.02, ingestion_rate: 1234.567 }, "PUT");
  await page.goto(workspace.url({}, "workspaces"));
  await expect(page.getByRole("region", { name: "Limits" }).locator("td[data-title=Value]")).toHaveText(["1,234.567", "0.02"]);
  for (const opener of ["Edit limits", "Edit settings"]) {
    await press(page, opener);
    const [dialog, fields] = [page.getByRole("dialog"), page.getByRole("dialog").getByRole("spinbutton")];
    await expect(fields.first()).toBeVisible();
    for (const field of await fields.all()) await field.fill("1e30");
    await dialog.getByRole("button", { name: "Save" }).click();
    await expect(dialog.getByRole("alert")).toContainText("must be");
    await expect(dialog.getByRole("alert")).not.toContainText(/expected|[uif](32|64)/);
    await press(page, "Back");
    await expect(dialog).toBeHidden();
  }
});

test("a CSV has plain infinities and a column of its own for each label, and a year can be typed", async ({ page, open }) => {
  const query = 'label_replace(label_replace(vector(+Inf), "time", "noon", "", ""), "value", "-Inf+1", "", "")';
  await open("query", { "g0.expr": query, "g0.tab": "table", "g0.end_input": "2026-01-01 00:00:00" });
  const download = page.waitForEvent("download");
  await press(page, "Download CSV");
  expect(readFileSync(await (await download).path(), "utf8")).toBe(
    `"time","value","_time","_value"\r\n"noon","'-Inf+1","2026-01-01T00:00:00.000Z",+Inf\r\n`,
  );
  await page.getByLabel("Time", { exact: true }).focus();
  await page.keyboard.type("06152025");
  await expect(page.getByLabel("Time", { exact: true })).toHaveValue(/^2025-06-15T/);
  await expect(page).toHaveURL(/end_input=2025-06-1/);
});

test("the history names who has extended a silence, a saved page is a reader, and runbooks have tables", async ({ page, workspace }) => {
  await signInAsRoot(page);
  await workspace.silence({ alertname: "Down" });
  await page.goto(workspace.url({ tab: "silences" }));
  await press(page, "Extend");
  await confirm(page, "Extend");
  await page.getByRole("tab", { name: "History" }).click();
  await expect(page.locator("td[data-title=Detail]")).toHaveText([/edited by root; created by ada$/, /Z by ada$/]);

  await workspace.write({ __name__: "shown" }, [10, 1]);
  await workspace.send("pages/p", { panels: [{ expr: ["shown"] }] }, "PUT");
  await page.goto(workspace.url({}, "cost"));
  await expect(page.getByRole("row", { name: "shown" })).toContainText("1 saved page");

  await page.goto(workspace.url({}, "runbooks"));
  await expect(page.locator("th", { hasText: "Cause" }).first()).toBeVisible();
  await expect(page.getByRole("main")).not.toContainText(/\|---|```|\]\(/);
  await checkLayout(page, "runbooks");
});

test("a user is limited to a chosen workspace, and the audit log finds its refusal", async ({ page, cluster, workspace }) => {
  const name = workspace.id;
  await cluster.send("access/create-user", { name });
  await cluster.send("access/attach-policy", { holder: { kind: "user", name }, policy: "FlotillaReadOnlyAccess" });
  const { token } = (await (await cluster.send("access/create-token", { user: name })).json()).data;
  const statusIn = async (id: string, route = "config/v1/rules/team") =>
    (await fetch(`${cluster.url}/workspaces/${id}/${route}`, { headers: { Authorization: `Bearer ${token}` } })).status;
  await workspace.send("config/v1/rules/team", "name: g");
  await signInAsRoot(page);
  await page.goto(workspace.url({}, "access"));
  const row = page.getByRole("row", { name });
  await row.getByRole("button", { name: "Attach" }).click();
  await page.getByRole("dialog").getByLabel("Workspace").selectOption(workspace.id);
  await confirm(page, "Attach");
  await expect(row.locator("td[data-title=Policies]")).toHaveText(`FlotillaReadOnlyAccess@${name} (inline)`);
  await expect.poll(() => statusIn("default", "api/v1/labels")).toBe(403);
  expect([await statusIn(name), await statusIn(name, "api/v1/labels")]).toEqual([200, 200]);
  await row.getByRole("button", { name: "Detach" }).click();
  await confirm(page, "Detach");
  await expect.poll(() => statusIn(name)).toBe(403);

  const audited = async (params: string) =>
    (await (await cluster.send(`api/v1/audit?principal=user/${name}&${params}`)).json()).data.length;
  await expect.poll(() => audited(`kind=denial&workspace=${name}`)).toBeGreaterThan(0);
  await page.getByRole("tab", { name: "Audit log" }).click();
  const [results, requests] = [page.locator("td[data-title=Result]"), page.locator("td[data-title=Request]")];
  await page.getByLabel("In workspace").selectOption(name);
  await expect(requests).toHaveText([/^aps:GetRulerConfig/, /^aps:PutRulerConfig/, /^flotilla:ChangeCluster|^aps:CreateWorkspace/]);
  await fill(page, "Principal", await page.locator("td[data-title=Principal] span").first().innerText());
  await expect(results).toHaveText(["denied"]);
  await checkLayout(page, "audit");
  await expect(results).toBeInViewport({ ratio: 1 });
  await page.getByLabel("Kind").selectOption("Reads");
  await expect(results.first()).toHaveText("allowed, 200");
  await page.getByLabel("To", { exact: true }).fill("2020-01-01T00:00");
  await expect(page.getByText("No record matches.")).toBeVisible();
  await cluster.send("access/delete-user", { name });
});
