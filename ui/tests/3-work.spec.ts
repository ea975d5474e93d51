// Nobody's work is lost.
import { expect, type Locator, type Page } from "@playwright/test";
import { changesOf, merge } from "../src/lib/merge";
import { test, type Workspace } from "./alerting";
import { confirm, press, signInAsRoot } from "./fixtures";
import { SeededRandom } from "./generate";

test.use({ expectedStatuses: /^(404|412)$/ });
test.beforeEach(({ page }) => signInAsRoot(page));

const RULES = "config/v1/rules/team";
const rule = (name: string) => `  - record: ${name}\n    expr: vector(1)\n`;
const group = (name: string, ...rules: string[]) => `name: ${name}\nrules:\n${rules.map(rule).join("")}`;

async function saveGroup(page: Page) {
  await press(page, "Save group");
  await confirm(page, "Save");
}

test("a merge keeps every change that does not conflict, and with both sides loses no line", () => {
  for (let seed = 1; seed <= 300; seed++) {
    const random = new SeededRandom(seed);
    const base = Array.from({ length: seed === 1 ? 5000 : 30 }, (_, index) => `line ${index}`);
    const edits = (side: string) =>
      base.map((line) => [[], [`${side} ${line}`], [line, `${side} after ${line}`]][random.below(25)] ?? [line]);
    const [mine, theirs] = [edits("my"), edits("their")];
    const text = (lines: string[][]) => `${lines.flat().join("\n")}\n`;
    const versions = [text(mine), text([base]), text(theirs)] as const;
    const { value, conflicts } = merge(...versions);
    const isEdited = (side: string[][], at: number) => at in base && side[at]?.join() !== base[at];
    const isApart = base.every((_, at) => !isEdited(mine, at) || ![at - 1, at, at + 1].some((near) => isEdited(theirs, near)));
    if (isApart)
      expect([value, conflicts], `seed ${seed}`).toEqual([
        text(mine.map((own, at) => (isEdited(mine, at) ? own : (theirs[at] ?? [])))),
        [],
      ]);
    const both = new Set(
      merge(
        ...versions,
        conflicts.map(() => "both"),
      ).value.split("\n"),
    );
    expect(
      [...mine, ...theirs].flat().filter((line) => !line.startsWith("line") && !both.has(line)),
      `seed ${seed}`,
    ).toEqual([]);
  }
  const files = (...names: string[]) => ({ files: names.map((name) => ({ name })) });
  expect(merge(files("a", "mine"), files("a", "b"), files("a", "b", "theirs"))).toEqual({
    value: files("a", "mine", "theirs"),
    conflicts: [],
  });
});

test("a merge of two thousand similar rules keeps the changes at both ends", () => {
  const text = (first: string, last: string) =>
    [first, ...Array.from({ length: 2000 }, (_, index) => `r${index}`), last]
      .map((name) => `${rule(name)}    labels:\n      team: db\n`)
      .join("");
  expect(merge(text("mine", "z"), text("a", "z"), text("a", "theirs"))).toEqual({ value: text("mine", "theirs"), conflicts: [] });
  expect(changesOf(text("a", "z"), text("b", "z")).split("\n").sort()).toEqual(["+   - record: b", "-   - record: a"]);
});

const receivers = (first: string, last: string) =>
  `route: {receiver: r0}\nreceivers:\n${[first, ...Array<string>(12).fill("x"), last]
    .map((secret, index) => `- {name: r${index}, webhook_configs: [{url: "http://127.0.0.1:1/${secret}"}]}\n`)
    .join("")}`;
const policy = (first: string, last: string) =>
  JSON.stringify(
    {
      Version: "2012-10-17",
      Statement: [first, last].map((Sid, at) => ({ Sid: Sid + at, Effect: "Allow", Action: "aps:GetLabels", Resource: "*" })),
    },
    null,
    2,
  );

interface TextEditor {
  /** Returns a text with a word near each of its ends. */
  text: (first: string, last: string) => string;
  store: (text: string) => Promise<unknown>;
  read: () => Promise<string>;
  open: () => Promise<unknown>;
  field: string;
  save: () => Promise<void>;
}

test("every editor of text merges the change of a second user, and shows a real conflict until the save", async ({
  page,
  cluster,
  workspace,
}) => {
  const editors: TextEditor[] = [
    {
      text: receivers,
      store: (text) => workspace.send("mimir/api/v1/alerts", JSON.stringify({ alertmanager_config: text })),
      read: () => workspace.text("mimir/api/v1/alerts"),
      open: () => page.goto(workspace.url({ tab: "configuration" })),
      field: "alertmanager.yml",
      save: () => press(page, "Save configuration"),
    },
    {
      text: (first, last) => group("g", first, "between", last),
      store: (text) => workspace.send(RULES, text),
      read: () => workspace.text(RULES),
      open: () => page.goto(workspace.url({ tab: "editor", namespace: "team", group: "g" })),
      field: "Rule group",
      save: () => saveGroup(page),
    },
    {
      text: (first, last) => `${first}1\nbetween\n${last}2\n`,
      store: (text) => workspace.send("cost/keep", { patterns: text.trim().split("\n") }, "PUT"),
      read: () => workspace.text("cost/keep"),
      open: () => page.goto(workspace.url({ tab: "keep" }, "cost")),
      field: "Patterns",
      save: () => press(page, "Save"),
    },
    {
      text: policy,
      store: (document) => cluster.send("access/put-policy", { name: workspace.id, document }),
      read: async () => (await cluster.send(`access/document?policy=${workspace.id}`)).text(),
      open: async () => {
        await page.goto(workspace.url({ tab: "policies" }, "access"));
        await page.getByRole("region", { name: workspace.id }).getByRole("button", { name: "Edit" }).click();
      },
      field: "Document",
      save: () => press(page, "Save"),
    },
  ];
  for (const { text, store, read, open, field, save } of editors) {
    const collide = async (mine: string, theirs: string) => {
      await store(text("old", "old"));
      await open();
      await page.getByLabel(field).fill(mine);
      await store(theirs);
      await save();
    };
    // A page that is left before the response keeps its draft.
    const saveMerged = async () => {
      await expect(page.getByText("This draft is not saved.")).toBeVisible();
      await save();
      await expect(page.getByText("This draft is not saved.")).toBeHidden();
      expect(await read()).toMatch(/typed[^]*rotated/);
    };
    await collide(text("typed", "old"), text("old", "rotated"));
    await expect(page.getByRole("region", { name: "Their changes" }), field).toContainText("rotated");
    await press(page, "Merge");
    await expect(page.getByLabel(field)).toHaveValue(text("typed", "rotated"));
    await saveMerged();

    await collide(text("typed", "old"), text("rival", "rotated"));
    await expect(page.getByRole("button", { name: "Merge" })).toBeDisabled();
    await page.getByLabel("Keep mine").check();
    await press(page, "Merge");
    await open();
    await expect(page.getByRole("note").filter({ hasText: "Saving replaces" })).toContainText("rival");
    await saveMerged();
  }
  await cluster.send("access/delete-policy", { name: workspace.id });
});

test("two users who each add a rule keep both", async ({ page, workspace }) => {
  await workspace.send(RULES, group("g", "first"));
  await page.goto(workspace.url({ tab: "editor", namespace: "team", group: "g" }));
  await page.getByLabel("Rule group").fill(group("g", "first", "mine"));
  await workspace.send(RULES, group("g", "first", "theirs"));
  await saveGroup(page);
  await page.getByLabel("Keep both").check();
  await press(page, "Merge");
  await expect(page.getByLabel("Rule group")).toHaveValue(group("g", "first", "theirs", "mine"));
});

const storedFile = async (workspace: Workspace) =>
  atob((await workspace.read<{ ruleGroupsNamespace: { data: string } }>("rulegroupsnamespaces/team")).ruleGroupsNamespace.data);

test("a group is saved, deleted and restored with all comments, and without a change to the others", async ({ page, workspace }) => {
  const file =
    "# Team.\ngroups:\n- name: a # first\n  rules: []\n# About b.\n- name: b\n  rules:\n  # Why?\n  - record: r\n    expr: vector(1)\n";
  await workspace.send(RULES, file, "PUT");
  await page.goto(workspace.url({ tab: "editor", namespace: "team", group: "b" }));
  const text = page.getByLabel("Rule group");
  await text.fill((await text.inputValue()).replace("(1)", "(2)"));
  await saveGroup(page);
  await expect.poll(() => storedFile(workspace)).toBe(file.replace("(1)", "(2)"));
  await page.getByRole("region", { name: "team / b" }).getByRole("button", { name: "Delete" }).click();
  await confirm(page, "Delete");
  await press(page, "Show deleted groups");
  await page.getByRole("row", { name: "team / b" }).getByRole("button", { name: "Restore" }).click();
  await workspace.send(RULES, "name: a # second\nrules: []\n");
  await confirm(page, "Restore");
  expect(await storedFile(workspace)).toBe(file.replace("(1)", "(2)").replace("first", "second"));
  await expect(page.getByText("No earlier version has a group that is missing now.")).toBeVisible();
});

test("every revert applies only to the configuration whose changes it has shown", async ({ page, cluster, workspace }) => {
  const documents: Record<string, [route: string, method: string, body: (word: string) => string]> = {
    "rules team": [RULES, "PUT", (name) => `groups: [{name: ${name}}]`],
    alertmanager: [
      "mimir/api/v1/alerts",
      "POST",
      (word) => JSON.stringify({ alertmanager_config: receivers("x", "x").replace("r13", word) }),
    ],
    "ingest-rules": ["ingest-rules", "PUT", (regex) => JSON.stringify({ write_relabel_configs: [{ action: "labeldrop", regex }] })],
    forwarding: ["forwarding", "PUT", (name) => `remote_write: [{name: ${name}, url: "${cluster.url}/api/v1/write"}]`],
  };
  for (const [name, [route, method, body]] of Object.entries(documents)) {
    for (const word of ["oldest", "shown"]) await workspace.send(route, body(word), method);
    await page.goto(workspace.url({}, "workspaces"));
    await page
      .getByRole("region", { name: "Earlier configuration" })
      .getByRole("row", { name })
      .first()
      .getByRole("button", { name: "Revert" })
      .click();
    const dialog = page.getByRole("dialog");
    await expect(dialog).toContainText("shown");
    await workspace.send(route, body("unseen"), method);
    await dialog.getByRole("button", { name: "Revert", exact: true }).click();
    await expect(dialog, name).toContainText(/Nothing was reverted[^]*unseen/);
    expect(await workspace.text(route)).toContain("unseen");
    await confirm(page, "Revert");
    expect(await workspace.text(route)).toContain("oldest");
  }
});

/** If the browser itself replaces highlighted text, it logs that it may not copy its style. Completions would cover the buttons. */
async function retype(editor: Locator, text: string) {
  await editor.press("ControlOrMeta+a");
  await editor.press("Delete");
  await editor.fill(text);
  await editor.press("Escape");
}

test("typed queries outlast every other action of the page", async ({ page, workspace }) => {
  const editors = page.getByRole("textbox", { name: "PromQL expression" });
  await page.goto(`${workspace.url({}, "query")}&g0.expr=&g0.expr=&g0.expr=`);
  for (const number of [1, 2, 3]) await retype(editors.nth(number - 1), `vector(${number})`);
  await page.reload();
  await page.getByRole("navigation").getByRole("link", { name: "Cost" }).click();
  await page.goBack();
  await press(page, "Remove query A");
  await expect(editors).toHaveText(["vector(2)", "vector(3)"]);

  await retype(editors.last(), "vector(44)");
  await expect(page.getByText("The result is that of the earlier text.")).toBeVisible();
  await page.getByText("Table", { exact: true }).click();
  await expect(page.locator("td[data-title=Value]")).toHaveText(["2", "44"]);

  await retype(editors.last(), "vector(5)");
  await press(page, "Save page");
  await page.getByRole("dialog").getByLabel("Name").fill("typed");
  await confirm(page, "Save");
  expect(JSON.parse(await workspace.text("pages/typed")).data.panels[0].expr).toEqual(["vector(2)", "vector(5)"]);
  await press(page, "Edit");
  await retype(editors.first(), "vector(6)");
  await expect(page.getByText("not saved")).toBeVisible();
  await page.getByRole("link", { name: "Discard changes" }).click();
  await press(page, "Edit");
  await expect(editors).toHaveText(["vector(2)", "vector(5)"]);

  await page.getByRole("navigation").getByRole("link", { name: "Query" }).click();
  await retype(editors, "abandoned");
  for (const name of ["Cost", "Query"]) await page.getByRole("navigation").getByRole("link", { name }).click();
  await expect(editors).toHaveText("Enter a PromQL expression");

  await retype(editors, "vector(8)");
  await editors.press("Enter");
  await retype(editors, "replaced");
  for (const query of ["vector(8)", "replaced"]) {
    await press(page, "History");
    await page.getByRole("menuitem", { name: query }).click();
    await expect(editors).toHaveText(query);
    await expect(page.getByRole("menu")).toBeHidden();
  }

  await page.goto(workspace.url({ "g0.end_input": "2026-01-01 00:00:00", "g0.step_input": "1m" }, "query"));
  await retype(editors, "vector(7)");
  const explained = page.waitForRequest((request) => !!request.postData()?.includes("explain="));
  await page.getByRole("main").getByRole("link", { name: "Explain" }).click();
  const form = Object.fromEntries(new URLSearchParams((await explained).postData() ?? ""));
  expect(form).toMatchObject({ query: "vector(7)", end: "1767225600", step: "60" });
});
