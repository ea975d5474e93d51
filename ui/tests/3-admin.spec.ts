import { expect } from "@playwright/test";
import { ROOT } from "./cluster";
import { confirm, press, test } from "./fixtures";

test("a drop rule is tried and applied", async ({ page, cluster, open }) => {
  const series = Array.from({ length: 12 }, (_, id) => ({ __name__: "noisy.metric", id: String(id) }));
  await cluster.write(...series, { __name__: "noisy_metric" });
  await open("cardinality");
  await page.getByRole("link", { name: "noisy.metric", exact: true }).click();
  await page.getByRole("link", { name: "id", exact: true }).click();
  await expect(page.getByRole("region", { name: "Values of id" })).toContainText("Showing 10 of 12");
  await page.getByRole("link", { name: "All series" }).click();
  await press(page, "Drop noisy.metric");
  await expect(page.getByText("12 series would be dropped")).toBeVisible();
  await confirm(page, "Apply rule");
  await expect(page.getByRole("region", { name: "Ingest rules" })).toContainText("noisy\\.metric");
  const { headers } = await cluster.write({ __name__: "noisy.metric", id: "new" });
  expect(headers.get("X-Flotilla-Samples-Dropped")).toBe("40");

  await press(page, "Drop id");
  await expect(page.getByRole("alert").filter({ hasText: "series would be merged" })).toContainText('→ {__name__="noisy.metric"}');
  await confirm(page, "Apply rule");
  await page.getByRole("row", { name: "labeldrop" }).getByRole("button", { name: "Remove" }).click();
  await confirm(page, "Remove");
  await expect(page.getByRole("region", { name: "Ingest rules" }).locator("tbody tr")).toHaveText([/noisy/]);
});

test("a refusal of series leads from the status to its drop rule", async ({ page, cluster, open }) => {
  const exploding = { __name__: "requests.total", job: "api" };
  await cluster.write({ ...exploding, request_id: "1" }, { ...exploding, request_id: "2" }, exploding, { ...exploding, job: "web" });
  // Filling the memory of these nodes would disturb the other tests.
  const problem = {
    kind: "series_refused",
    summary: "Workspace default is short of series memory.",
    cannot: ["add_series"],
    workspaces: ["default"],
    workspaceCount: 1,
    runbook: "docs/operate/runbooks.md#new-series-are-refused",
    series: { metric: "requests.total", job: "api", label: "request_id" },
  };
  await page.route("**/cluster/status", async (route) => {
    const { data } = (await (await route.fetch()).json()) as { data: object };
    await route.fulfill({ json: { status: "success", data: { ...data, verdict: "degraded", problems: [problem] } } });
  });
  await open("cluster", { workspace: "system" });
  await page.getByRole("link", { name: "Draft a drop rule" }).click();
  await page.unrouteAll({ behavior: "wait" });
  await expect(page.getByLabel("Drop series whose __name__;job;request_id matches")).toHaveValue("requests\\.total;api;.+");
  await expect(page.getByText("2 series would be dropped")).toBeVisible();
  await confirm(page, "Apply rule");
  await page.getByRole("row", { name: "request_id" }).getByRole("button", { name: "Remove" }).click();
  await confirm(page, "Remove");
});

test("a destination shows its error and the range that it has skipped", async ({ page, cluster, open }) => {
  const route = "workspaces/default/forwarding";
  await cluster.write({ __name__: "forwarded" });
  // The cluster refuses requests without credentials.
  await cluster.send(route, `remote_write: [{name: <b>, url: "${cluster.url}/api/v1/write"}]`, "PUT");
  for (const age of [500, 50]) await cluster.send(`${route}/destinations/<b>/seek?time=${Date.now() / 1000 - age}`, undefined, "POST");
  await expect.poll(async () => (await cluster.send(`${route}/status`)).text()).toContain("Forbidden");
  await open("workspaces");
  const section = page.getByRole("region", { name: "Forwarding" });
  await expect(section.getByRole("row", { name: "<b>" })).toContainText("failing");
  await expect(section.getByRole("alert")).toContainText(/Forbidden[^]*Lacks the samples from .* \(seek\)/);
  await cluster.send(route, undefined, "DELETE");
});

test("a workspace is created, configured and deleted", async ({ page, open }) => {
  await open("workspaces");
  await press(page, "Create workspace");
  await page.getByLabel("Alias").fill("<i>team</i>");
  await confirm(page, "Create");
  await expect(page.getByRole("heading", { name: "Workspace <i>team</i>" })).toBeVisible();
  await press(page, "Edit settings");
  await page.getByLabel("Retention in days").fill("30");
  await page.getByRole("dialog").getByRole("button", { name: "Save" }).click();
  await expect(page.getByRole("dialog")).toContainText("You can undo this");
  await page.getByLabel("Remove the samples that are 30 to 150 days old").check();
  await confirm(page, "Save");
  await expect(page.getByText("30 days")).toBeVisible();
  await press(page, "Edit limits");
  await page.getByLabel("max_series", { exact: true }).fill("5000");
  await confirm(page, "Save");
  await expect(page.getByText("0% of 5,000")).toBeVisible();
  await page.getByRole("link", { name: "Home" }).click();
  await expect(page.getByRole("region", { name: "Send the first samples" })).toContainText(/workspaces\/ws-.*\/api\/v1\/write/);
  await page.goBack();
  // A poll of the workspace's health could meet its deletion, and the browser would log the 404. It is left unanswered.
  await page.route(/\/workspaces\/ws-.+\/status\/health/, () => undefined);
  await press(page, "Delete workspace");
  await page.getByLabel("to confirm").fill("<i>team</i>");
  await confirm(page, "Delete");
  await expect(page.getByRole("heading", { name: "Workspace default" })).toBeVisible();
});

test("a read-only user signs in and sees only what it may do", async ({ page, cluster }) => {
  await cluster.write({ __name__: "readable" });
  await page.goto(cluster.url);
  await page.getByText("Access key").click();
  await page.getByLabel("Access key ID").fill(ROOT.id);
  await page.getByLabel("Secret key").fill(ROOT.secret);
  await press(page, "Sign in");
  await page.getByRole("link", { name: "Access" }).click();
  await press(page, "Create user");
  await page.getByRole("dialog").getByLabel("Name").fill("reader");
  await confirm(page, "Create");
  await press(page, "Attach");
  await confirm(page, "Attach");
  await page.getByRole("tab", { name: "Check access" }).click();
  await expect(page.getByRole("alert")).toContainText("The policy FlotillaReadOnlyAccess");
  await page.getByRole("combobox", { name: "Action" }).selectOption("aps:DeleteWorkspace");
  await expect(page.getByRole("alert")).toContainText("user/reader may not");
  await page.getByRole("tab", { name: "Audit log" }).click();
  await expect(page.getByRole("cell", { name: "flotilla:ChangeIdentities" }).first()).toBeVisible();
  await expect(page.getByRole("cell", { name: "user: reader" }).first()).toBeVisible();
  await page.getByRole("tab", { name: "Tokens and keys" }).click();
  await press(page, "Create token");
  await confirm(page, "Create");
  const token = await page.getByRole("alert").locator("pre").innerText();
  await Promise.all([page.waitForEvent("load"), press(page, "Sign out")]);

  await page.getByLabel("API token").fill(token);
  await press(page, "Sign in");
  await expect(page.getByText("You do not have permission")).toBeVisible();
  await expect(page.getByRole("navigation").getByRole("link")).toHaveText([
    "Home",
    "Dashboards",
    "Query",
    "Explain",
    "Alerts",
    "Targets",
    "Cardinality",
    "Cost",
    "Workspaces",
  ]);
  expect(await page.evaluate(() => JSON.stringify(localStorage) + document.cookie)).not.toContain(token);
  for (const [name, text] of Object.entries({
    Home: "Active series",
    Alerts: "Silences",
    Cardinality: "readable",
    Workspaces: "Retention",
  })) {
    await page.getByRole("navigation").getByRole("link", { name }).click();
    await expect(page.getByRole("main")).toContainText(text);
    await expect(page.getByRole("button", { name: /^(Create|Edit|Delete|Remove|Silence)/ })).toHaveCount(0);
  }
});

test("a label policy hides the pages that concern all series", async ({ page, cluster }) => {
  const Condition = { StringEquals: { "aps:LabelMatchers": '{team="a"}' } };
  const Statement = [
    { Effect: "Allow", Action: "aps:QueryMetrics", Resource: "arn:aws:aps:*:*:workspace/default", Condition },
    { Effect: "Allow", Action: "aps:ListRules", Resource: "*" },
  ];
  const document = JSON.stringify({ Version: "2012-10-17", Statement });
  await cluster.send("access/create-user", { name: "team-a" });
  await cluster.send("access/put-inline-policy", { holder: { kind: "user", name: "team-a" }, name: "own", document });
  const { data } = await (await cluster.send("access/create-token", { user: "team-a" })).json();
  const check = async (action: string) => (await (await cluster.send(`access/check?principal=user/team-a&action=${action}`)).json()).data;
  await expect.poll(() => check("aps:QueryMetrics")).toMatchObject({ isAllowed: true, isRestricted: true });
  expect(await check("aps:ListRules")).toMatchObject({ isAllowed: false, isRestricted: true });

  await page.goto(`${cluster.url}/workspaces/default/graph?g0.expr=vector(7)&g0.tab=1`);
  await page.getByLabel("API token").fill(data.token);
  await press(page, "Sign in");
  await expect(page.getByRole("cell", { name: "7" })).toBeVisible();
  await expect(page.getByRole("navigation").getByRole("link")).toHaveText(["Home", "Query", "Explain"]);
  await expect(page.getByRole("combobox", { name: "Workspace" }).getByRole("option")).toHaveText(["default"]);
});

test("a lowered retention is undone, and replaced rules are reverted", async ({ page, cluster, open }) => {
  const { workspaceId } = (await (await cluster.send("workspaces", {})).json()) as { workspaceId: string };
  const base = `workspaces/${workspaceId}`;
  await cluster.send(`${base}/configuration`, { retentionPeriodInDays: 3 }, "PATCH");
  for (const name of ["<b>db</b>", "web"]) await cluster.send(`${base}/config/v1/rules/alerts`, `groups: [{name: '${name}'}]`, "PUT");
  await open("workspaces", { workspace: workspaceId });
  const removals = page.getByRole("region", { name: "Removed samples" });
  await expect(removals).toContainText("retention lowered from 150d to 3d");
  await press(page, "Undo");
  await confirm(page, "Undo");
  await expect(removals.getByRole("cell", { name: "undone", exact: true })).toBeVisible();

  await press(page, "Revert");
  await expect(page.getByRole("dialog")).toContainText("+groups: [{name: '<b>db</b>'}]");
  await confirm(page, "Revert");
  expect(await (await cluster.send(`${base}/config/v1/rules/alerts`)).text()).toContain("<b>db</b>");
  await cluster.send(base, undefined, "DELETE");
});
