import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { expect, type Page } from "@playwright/test";
import { parse } from "yaml";
import { ROOT_AUTHORIZATION, type Cluster } from "./cluster";
import { confirm, press, test } from "./fixtures";

test.use({ expectedStatuses: /^(400|404|412)$/ });

async function createWorkspace(cluster: Cluster, alias: string) {
  const { workspaceId: workspace } = (await (await cluster.send("workspaces", { alias })).json()) as { workspaceId: string };
  return { workspace, base: `workspaces/${workspace}` };
}

/** Makes a colleague's change with a method that `Cluster.send` lacks. */
const change = (cluster: Cluster, method: string, route: string, json?: object) =>
  expect(async () => {
    const headers = { Authorization: ROOT_AUTHORIZATION };
    expect((await fetch(`${cluster.url}/${route}`, { method, headers, body: JSON.stringify(json) })).ok).toBe(true);
  }).toPass();

const read = async (cluster: Cluster, route: string) => (await cluster.send(route)).text();
const group = (name: string, value: number) => `name: ${name}\nrules:\n  - record: r\n    expr: vector(${value})\n`;
const theirChanges = (page: Page) => page.getByRole("region", { name: "Their changes" });
const submit = (page: Page, name = "Save") => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();

async function keepMine(page: Page) {
  await page.getByLabel("Keep mine").check();
  await press(page, "Merge");
}

async function saveGroup(page: Page) {
  await press(page, "Save group");
  await confirm(page, "Save");
}

test("the rule editor keeps its draft and shows a colleague's change", async ({ page, cluster, open }) => {
  const { workspace, base } = await createWorkspace(cluster, "rule-drafts");
  const [rules, text] = [`${base}/config/v1/rules/team`, page.getByLabel("Rule group")];
  await cluster.send(rules, group("g", 1));
  await open("alerts", { workspace, tab: "editor", namespace: "team", group: "g" });
  await expect(text).toHaveValue(/vector\(1\)/);
  await text.fill(group("g", 2));
  await page.getByRole("tab", { name: "Silences" }).click();
  await page.getByRole("tab", { name: "Rule editor" }).click();
  await page.getByRole("link", { name: "team / g" }).click();
  await page.reload();
  await expect(text).toHaveValue(group("g", 2));

  await cluster.send(rules, group("g", 3));
  await saveGroup(page);
  await expect(page.getByRole("region", { name: "Their lines" })).toContainText("vector(3)");
  await expect(page.getByRole("region", { name: "Your lines" })).toContainText("vector(2)");
  await expect(page.getByRole("button", { name: "Save group" })).toHaveCount(0);
  expect(await read(cluster, rules)).toContain("vector(3)");
  await keepMine(page);
  await cluster.send(rules, group("other", 4));
  await saveGroup(page);
  await expect(page).toHaveURL(/tab=rules/);
  expect(await read(cluster, rules)).toMatch(/vector\(2\)[^]*vector\(4\)/);
  expect(await page.evaluate(() => Object.keys(sessionStorage).join())).not.toContain("rule group");

  await page.goBack();
  await expect(text).toHaveValue(/vector\(2\)/);
  await text.fill(group("g", 5));
  await change(cluster, "DELETE", `${rules}/g`);
  await saveGroup(page);
  await expect(page.getByText("It was deleted while you were editing")).toBeVisible();
  await press(page, "Discard my draft");
  await expect(page.getByText("The namespace team has no group g.")).toBeVisible();
});

test("a rule group is renamed and moved, but never over another one", async ({ page, cluster, open }) => {
  const { workspace, base } = await createWorkspace(cluster, "rule-moves");
  const [rules, text] = [`${base}/config/v1/rules`, page.getByLabel("Rule group")];
  const names = async () =>
    Object.entries(parse(await read(cluster, rules)) as Record<string, { name: string }[]>).flatMap(([namespace, groups]) =>
      groups.map(({ name }) => `${namespace}/${name}`),
    );
  for (const name of ["old", "taken"]) await cluster.send(`${rules}/a`, group(name, 1));
  await open("alerts", { workspace, tab: "editor", namespace: "a" });
  await text.fill(group("taken", 2));
  await saveGroup(page);
  await expect(page.getByRole("alert")).toContainText('the group "taken" already exists');

  await open("alerts", { workspace, tab: "editor", namespace: "a", group: "old" });
  await text.fill(group("taken", 2));
  await saveGroup(page);
  await expect(page.getByRole("alert")).toContainText('already has a group "taken"');
  await text.fill(group("new", 2));
  await saveGroup(page);
  await expect(page).toHaveURL(/tab=rules/);
  expect(await names()).toEqual(["a/new", "a/taken"]);

  await open("alerts", { workspace, tab: "editor", namespace: "a", group: "new" });
  await page.getByLabel("Namespace").fill("b/c");
  await saveGroup(page);
  await expect(page).toHaveURL(/tab=rules/);
  expect(await names()).toEqual(["a/taken", "b/c/new"]);
});

test("the Alertmanager configuration is validated, saved and tested", async ({ page, cluster, open }) => {
  const { workspace, base } = await createWorkspace(cluster, "alertmanager-editor");
  const bodies: string[] = [];
  const server = createServer((request, response) => {
    let body = "";
    request.on("data", (chunk) => (body += chunk)).on("end", () => response.end(String(bodies.push(body))));
  }).listen(0, "127.0.0.2");
  await once(server.unref(), "listening");
  const url = `http://127.0.0.2:${(server.address() as AddressInfo).port}/hunter2`;
  const config = (target: string) =>
    `# on call\nroute: {receiver: hook}\nreceivers:\n- name: hook\n  webhook_configs: [{url: "${target}"}]\n`;
  const [route, text] = [`${base}/mimir/api/v1/alerts`, page.getByLabel("alertmanager.yml")];
  const template = '  {{ define "a" }}: #\n\n{{ end }}';

  await open("alerts", { workspace, tab: "configuration" });
  await text.fill(config("<secret>"));
  await expect(page.getByRole("alert")).toContainText("placeholder <secret>");
  await text.fill(config(url));
  await press(page, "Add template");
  await page.getByLabel("Name of template 1").fill("a.tmpl");
  await page.getByLabel("Text of template 1").fill("{{ define");
  await expect(page.getByRole("alert")).toContainText("template_files: a.tmpl");
  await expect(page.getByRole("button", { name: "Save configuration" })).toBeDisabled();
  await page.getByLabel("Text of template 1").fill(template);
  await page.reload();
  await press(page, "Save configuration");
  await expect(page.getByText("The configuration is saved.")).toBeVisible();
  expect(parse(await read(cluster, route))).toEqual({ alertmanager_config: config(url), template_files: { "a.tmpl": template } });
  await press(page, "Send test notification");
  await expect(page.getByText("delivered", { exact: true })).toBeVisible();
  expect(bodies).toEqual([expect.stringContaining('"receiver":"hook"')]);
  server.close();

  await text.fill(config(`${url}/mine`));
  await cluster.send(route, JSON.stringify({ alertmanager_config: config(`${url}/theirs`) }));
  await press(page, "Save configuration");
  await expect(theirChanges(page)).toContainText("theirs");
  await press(page, "Discard my draft");
  await expect(text).toHaveValue(config(`${url}/theirs`));
});

test("a reader gets the Alertmanager configuration without secrets or actions", async ({ page, cluster }) => {
  const { workspace, base } = await createWorkspace(cluster, "alertmanager-reader");
  const config = "route: {receiver: hook}\nreceivers: [{name: hook, webhook_configs: [{url: 'http://127.0.0.1:1/hunter2'}]}]";
  await cluster.send(`${base}/mimir/api/v1/alerts`, JSON.stringify({ alertmanager_config: config }));
  const document = JSON.stringify({
    Version: "2012-10-17",
    Statement: [{ Effect: "Allow", Action: ["aps:Describe*", "aps:List*"], Resource: "*" }],
  });
  await cluster.send("access/create-user", { name: "viewer" });
  await cluster.send("access/put-inline-policy", { holder: { kind: "user", name: "viewer" }, name: "own", document });
  const { data } = await (await cluster.send("access/create-token", { user: "viewer" })).json();
  await page.goto(`${cluster.url}/ui/alerts?workspace=${workspace}&tab=configuration`);
  await page.getByLabel("API token").fill(data.token);
  await press(page, "Sign in");
  const section = page.getByRole("region", { name: "Alertmanager configuration" });
  await expect(section).toContainText("<secret>");
  await expect(section).not.toContainText("hunter2");
  await expect(page.getByRole("tabpanel").locator("button, textarea")).toHaveCount(0);
  await cluster.send("access/delete-user", { name: "viewer" });
});

test("settings and limits keep drafts and both users' changes", async ({ page, cluster, open }) => {
  const { workspace, base } = await createWorkspace(cluster, "settings-drafts");
  await open("workspaces", { workspace });
  await press(page, "Edit limits");
  await page.getByLabel("max_series", { exact: true }).fill("5000");
  await page.reload();
  await expect(page.getByRole("region", { name: "Limits" })).toContainText("draft");
  await press(page, "Edit limits");
  await expect(page.getByLabel("max_series", { exact: true })).toHaveValue("5000");
  await change(cluster, "PUT", `${base}/limits`, { max_rules: 7 });
  await submit(page);
  await expect(theirChanges(page)).toContainText("+ max_rules: 7");
  await press(page, "Merge");
  await confirm(page, "Save");
  expect(JSON.parse(await read(cluster, `${base}/limits`)).data).toMatchObject({ max_series: 5000, max_rules: 7 });

  await press(page, "Edit settings");
  await page.getByLabel("Retention in days").fill("200");
  await change(cluster, "PATCH", `${base}/configuration`, { retentionPeriodInDays: 400 });
  await submit(page);
  await keepMine(page);
  await page.getByLabel("Remove the samples that are 200 to 400 days old").check();
  await confirm(page, "Save");
  await expect(page.getByText("200 days")).toBeVisible();
});

test("policies and trust policies are not overwritten", async ({ page, cluster, open }) => {
  const policy = (statement: object) => JSON.stringify({ Version: "2012-10-17", Statement: [{ Effect: "Allow", ...statement }] }, null, 2);
  const allow = (Action: string) => policy({ Action, Resource: "*" });
  const trust = (user: string) => policy({ Action: "sts:AssumeRole", Principal: { AWS: `arn:aws:iam::000000000000:user/${user}` } });
  await open("access", { tab: "policies" });
  await press(page, "Create policy");
  await page.getByRole("dialog").getByLabel("Name").fill("shared");
  await cluster.send("access/put-policy", { name: "shared", document: allow("aps:GetLabels") });
  await submit(page, "Create");
  await expect(page.getByRole("dialog")).toContainText('the policy "shared" already exists');
  await page.reload();
  await page.getByRole("region", { name: "shared" }).getByRole("button", { name: "Edit" }).click();
  await page.getByLabel("Document").fill(allow("aps:GetSeries"));
  await cluster.send("access/put-policy", { name: "shared", document: allow("aps:ListRules") });
  await submit(page);
  await expect(theirChanges(page)).toContainText("aps:ListRules");
  await keepMine(page);
  await confirm(page, "Save");
  expect(await read(cluster, "access/document?policy=shared")).toContain("aps:GetSeries");

  await page.getByRole("tab", { name: "Users and roles" }).click();
  await press(page, "Create role");
  await page.getByRole("dialog").getByLabel("Name").fill("edited");
  await confirm(page, "Create");
  await page.getByRole("row", { name: "edited" }).getByRole("button", { name: "Trust" }).click();
  await page.getByLabel("Trust policy").fill(trust("mine"));
  await cluster.send("access/update-trust", { role: "edited", trust: trust("theirs") });
  await submit(page);
  await press(page, "Discard my draft");
  await expect(page.getByLabel("Trust policy")).toHaveValue(trust("theirs"));
  await cluster.send("access/delete-role", { name: "edited" });
  await cluster.send("access/delete-policy", { name: "shared" });
});

/** Removes the ETag from the answers for `routes`, as some proxies do. */
const removeEtags = (page: Page, routes: RegExp) =>
  page.route(routes, async (route) => {
    const response = await route.fetch();
    return route.fulfill({ response, headers: Object.fromEntries(Object.entries(response.headers()).filter(([name]) => name !== "etag")) });
  });

test("without ETags, the Alertmanager configuration is created, and conflicts are shown", async ({ page, cluster, open }) => {
  const { workspace, base } = await createWorkspace(cluster, "untagged-editor");
  const [route, text] = [`${base}/mimir/api/v1/alerts`, page.getByLabel("alertmanager.yml")];
  const config = (name: string) => `route: {receiver: ${name}}\nreceivers: [{name: ${name}}]\n`;
  const saveOverColleague = async (name: string) => {
    await text.fill(config("mine"));
    await cluster.send(route, JSON.stringify({ alertmanager_config: config(name) }));
    await press(page, "Save configuration");
    await expect(theirChanges(page)).toContainText(name);
    expect(await read(cluster, route)).toContain(name);
  };
  await removeEtags(page, /\/mimir\/api\/v1\/alerts/);
  await open("alerts", { workspace, tab: "configuration" });
  await saveOverColleague("created");
  await change(cluster, "DELETE", route);
  await page.reload();
  await press(page, "Save configuration");
  await expect(page.getByText("The configuration is saved.")).toBeVisible();
  expect(await read(cluster, route)).toContain("mine");

  await cluster.send(route, JSON.stringify({ alertmanager_config: config("first") }));
  await page.reload();
  await saveOverColleague("changed");
  await keepMine(page);
  // An ETag that appears later is no conflict.
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await page.reload();
  await press(page, "Save configuration");
  await expect(page.getByText("The configuration is saved.")).toBeVisible();
  expect(await read(cluster, route)).toContain("mine");
});

test("a name that the browser resolves as a path changes nothing", async ({ page, cluster, open }) => {
  const { workspace, base } = await createWorkspace(cluster, "dot-names");
  const rules = `${base}/config/v1/rules/team`;
  for (const name of ["g", "."]) await cluster.send(rules, group(name, 1));
  const before = await read(cluster, rules);
  await open("alerts", { workspace, tab: "editor", namespace: "team", group: "g" });
  await page.getByLabel("Namespace").fill(".");
  await saveGroup(page);
  await expect(page.getByRole("alert")).toContainText('cannot use a namespace or group named "."');
  await open("alerts", { workspace, tab: "rules" });
  await page.getByRole("region", { name: "team / .", exact: true }).getByRole("button", { name: "Delete" }).click();
  await submit(page, "Delete");
  await expect(page.getByRole("dialog")).toContainText('cannot use a namespace or group named "."');
  expect(await read(cluster, rules)).toBe(before);
});
