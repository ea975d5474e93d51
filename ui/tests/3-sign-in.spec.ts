import { test as base, expect, type Page } from "@playwright/test";
import { ROOT } from "./cluster";
import { confirm, press, submitImpatiently } from "./fixtures";
import { CLIENT } from "./provider";
import { SHORT_SESSION_S, Site } from "./site";

const LINK = "/ui/query?g0.expr=vector(7)&g0.tab=table#top";
const DRAFT = "flotilla.draft.test";

const test = base.extend<{ site: Site }, { sharedSite: Site }>({
  sharedSite: [
    // eslint-disable-next-line no-empty-pattern -- Playwright requires a pattern.
    async ({}, provide) => {
      const site = new Site();
      try {
        await site.start();
        site.provider.accounts = {
          "id-1": { email: "ann@example.com", email_verified: true, groups: ["staff", "sre"] },
          "id-2": { email: "bob@example.com", email_verified: true, groups: ["sre"] },
          "id-3": { email: "bob@example.com", email_verified: false, preferred_username: "eve", groups: ["<b>sales</b>"] },
          "id-4": { preferred_username: "tim", groups: ["interns"] },
        };
        await site.createRole("on-call", "groups", "sre");
        await site.createRole("billing", "email", "bob@example.com");
        await provide(site);
      } finally {
        await site.stop();
      }
    },
    { scope: "worker", timeout: 240_000 },
  ],
  site: async ({ sharedSite, context }, provide) => {
    const problems: string[] = [];
    context.on("weberror", (error) => problems.push(error.error().message));
    context.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
    sharedSite.node = 0;
    sharedSite.provider.changedClaims = undefined;
    await provide(sharedSite);
    expect(problems).toEqual([]);
  },
});

const result = (page: Page) => page.getByRole("cell", { name: "7", exact: true });
const signInForm = (page: Page) => page.getByRole("heading", { name: "Sign in to Flotilla" });
const saveDraft = (page: Page) => page.evaluate((key) => sessionStorage.setItem(key, '{"value":"text","changedAt":1}'), DRAFT);
const hasDraft = (page: Page) => page.evaluate((key) => key in sessionStorage, DRAFT);
const readableStorage = (page: Page) => page.evaluate(() => JSON.stringify([localStorage, sessionStorage, document.cookie]));

/** Opens the link, and goes on to the provider's login page. */
async function startSignIn(page: Page, site: Site) {
  await page.goto(site.url + LINK);
  await press(page, "Sign in with single sign-on");
  await page.getByLabel("Account").waitFor();
}

async function logIn(page: Page, account: string) {
  await page.getByLabel("Account").fill(account);
  await press(page, "Log in");
}

/** Opens the link in a new tab from a page of another site, as from a chat program. */
async function openFromChat(page: Page, site: Site): Promise<Page> {
  const chat = await page.context().newPage();
  await chat.route("http://127.0.0.2/", (route) =>
    route.fulfill({ contentType: "text/html", body: `<a target="_blank" rel="noreferrer" href="${site.url + LINK}">alert</a>` }),
  );
  await chat.goto("http://127.0.0.2/");
  const [tab] = await Promise.all([page.context().waitForEvent("page"), chat.getByRole("link").click()]);
  await chat.close();
  return tab;
}

/** Copies both parts of the browser's session. */
async function copySession(page: Page) {
  const stored = await page.evaluate(() => localStorage.getItem("flotilla.session./metrics/"));
  const cookie = (await page.context().cookies()).find(({ name }) => name.startsWith("flotilla_session_"));
  return { cookie, headers: { Authorization: JSON.parse(stored ?? "").authorization, Cookie: `${cookie?.name}=${cookie?.value}` } };
}

test("single sign-on returns to the link through another node, and the audit log names the person", async ({ page, site }) => {
  await startSignIn(page, site);
  site.node = 1;
  await logIn(page, "id-1");
  await expect(result(page)).toBeVisible();
  expect(page.url()).toBe(site.url + LINK);
  await expect(page.getByRole("navigation")).toContainText("ann@example.comRole on-call");

  const { cookie, headers } = await copySession(page);
  expect(cookie).toMatchObject({ httpOnly: true, path: "/metrics" });
  expect(cookie?.expires).toBeGreaterThan(Date.now() / 1000 + 3000);
  for (const secret of [CLIENT.secret, cookie?.value, "codeVerifier"]) expect(await readableStorage(page)).not.toContain(secret);
  expect((await fetch(`${site.url}/workspaces`, { headers: { Cookie: headers.Cookie } })).status).toBe(403);
  expect((await fetch(`${site.url}/workspaces/default`, { method: "DELETE", headers })).status).toBe(403);

  const principal = "arn:aws:sts::000000000000:assumed-role/on-call/ann@example.com";
  const records = async () => (await (await site.cluster.send(`api/v1/audit?${new URLSearchParams({ principal })}`)).json()).data;
  await expect.poll(records).toEqual(
    expect.arrayContaining([
      expect.objectContaining({
        action: "sts:AssumeRoleWithWebIdentity",
        node: "node-2",
        who: expect.objectContaining({ principal, subject: "id-1", issuer: site.issuer }),
        target: { role: "on-call", session: "ann@example.com" },
      }),
      expect.objectContaining({ action: "aps:DeleteWorkspace", status: 403 }),
    ]),
  );

  await page.goto("about:blank");
  site.node = 0;
  await expect(result(await openFromChat(page, site))).toBeVisible();
});

test("a person whom several roles trust chooses one", async ({ page, site }) => {
  await startSignIn(page, site);
  await logIn(page, "id-2");
  await expect(page.getByRole("main").getByRole("button")).toHaveText(["billing", "on-call", "Cancel"]);
  site.node = 1;
  await press(page, "billing");
  await expect(result(page)).toBeVisible();
  await expect(page.getByRole("navigation")).toContainText("bob@example.comRole billing");
});

test("a failed sign-in names its cause, keeps the link and begins no session", async ({ page, context, site }) => {
  const cases: { account?: string; claims?: object; callback?: [string, string]; message: string }[] = [
    { account: "id-3", message: "no role trusts the account eve (groups: <b>sales</b>)" },
    { account: "nobody", message: "The identity provider refused the sign-in: unknown account" },
    { callback: ["state", "wrong"], message: 'unexpected "state"' },
    { callback: ["iss", "https://other.example"], message: 'unexpected "iss"' },
    { callback: ["code", "wrong"], message: "invalid_grant" },
    { claims: { iss: "https://other.example" }, message: "for the issuer of the token" },
    { claims: { aud: "another-client" }, message: "Incorrect token audience" },
    { claims: { nonce: "wrong" }, message: "Incorrect token nonce" },
    { claims: { exp: 1 }, message: "Token expired" },
  ];
  for (const { account = "id-1", claims, callback, message } of cases) {
    await context.clearCookies();
    site.provider.changedClaims = claims;
    site.changeCallback = callback && ((parameters) => parameters.set(...callback));
    await startSignIn(page, site);
    await logIn(page, account);
    await expect(page.getByRole("alert")).toContainText(message);
    expect(page.url()).toBe(site.url + LINK);
    expect((await context.cookies()).filter(({ name }) => name.startsWith("flotilla"))).toEqual([]);
  }
  await page.goto(`${site.url}/ui/callback?code=a&state=https://other.example/`);
  await expect(page.getByRole("alert")).toContainText("This tab has not started a sign-in");
  expect(page.url()).toBe(`${site.url}/ui/`);
});

test("an expired session says so, and signing in again restores the link and the drafts", async ({ page, site }) => {
  await startSignIn(page, site);
  site.node = 2;
  await logIn(page, "id-1");
  await expect(result(page)).toBeVisible();
  const { headers } = await copySession(page);
  await saveDraft(page);
  await expect(page.getByRole("alert")).toContainText("Your session has expired", { timeout: (SHORT_SESSION_S + 30) * 1000 });
  site.node = 0;
  await expect.poll(async () => (await fetch(`${site.url}/access/caller`, { headers })).text()).toContain("is expired");
  await press(page, "Sign in with single sign-on");
  await expect(result(page)).toBeVisible();
  expect([page.url(), await hasDraft(page)]).toEqual([site.url + LINK, true]);
});

test("signing out ends the session and removes the drafts in all tabs, and on all nodes", async ({ page, site }) => {
  await startSignIn(page, site);
  await logIn(page, "id-1");
  await expect(result(page)).toBeVisible();
  const { headers } = await copySession(page);
  const [other, away] = [await openFromChat(page, site), await openFromChat(page, site)];
  for (const tab of [page, other, away]) {
    await expect(result(tab)).toBeVisible();
    await saveDraft(tab);
  }
  await away.goto("about:blank");
  await Promise.all([page.waitForEvent("load"), other.waitForEvent("load"), press(page, "Sign out")]);
  await away.goBack();
  for (const tab of [page, other, away]) {
    await expect(signInForm(tab)).toBeVisible();
    await expect(tab.getByRole("alert")).toHaveCount(0);
    expect(await hasDraft(tab)).toBe(false);
  }
  for (const url of site.cluster.urls) await expect.poll(async () => (await fetch(`${url}/access/caller`, { headers })).status).toBe(403);
});

test("deleting a role ends its sessions", async ({ page, site }) => {
  await site.createRole("intern", "groups", "interns");
  await startSignIn(page, site);
  await logIn(page, "id-4");
  await expect(result(page)).toBeVisible();
  await site.cluster.send("access/delete-role", { name: "intern" });
  await page.reload();
  await expect(page.getByRole("alert")).toContainText("Your session has ended");
});

test("a sign-in with a key or a token holds for other tabs and stores neither", async ({ page, site }) => {
  await site.cluster.send("access/create-user", { name: "reader" });
  await site.cluster.send("access/attach-policy", { holder: { kind: "user", name: "reader" }, policy: "FlotillaReadOnlyAccess" });
  const { token } = (await (await site.cluster.send("access/create-token", { user: "reader" })).json()).data;
  await page.goto(site.url + LINK);
  const waiting = await openFromChat(page, site);
  for (const fields of [{ "API token": token }, { "Access key ID": ROOT.id, "Secret key": ROOT.secret }]) {
    if ("Secret key" in fields) await page.getByText("Access key", { exact: true }).click();
    for (const [label, value] of Object.entries(fields)) await page.getByLabel(label).fill(value);
    await press(page, "Sign in");
    const opened = await openFromChat(page, site);
    for (const tab of [page, waiting, opened]) await expect(result(tab)).toBeVisible();
    await opened.close();
    for (const secret of [token, ROOT.secret, "Basic"]) expect(await readableStorage(page)).not.toContain(secret);
    expect((await copySession(page)).cookie).toMatchObject({ httpOnly: true, expires: -1 });
    await Promise.all([page.waitForEvent("load"), press(page, "Sign out")]);
  }
});

test("without the cluster's help, a key works for one tab, and a sign-out says what it could not do", async ({ page, site }) => {
  const signIn = async () => {
    await page.getByText("Access key", { exact: true }).click();
    await page.getByLabel("Access key ID").fill(ROOT.id);
    await page.getByLabel("Secret key").fill(ROOT.secret);
    await press(page, "Sign in");
    await expect(result(page)).toBeVisible();
  };
  await page.goto(site.url + LINK);
  await signIn();
  await page.route("**/session", (route) => route.fulfill({ status: 503, json: { error: "no leader" } }));
  await Promise.all([page.waitForEvent("load"), press(page, "Sign out")]);
  await expect(page.getByRole("alert")).toContainText("Cause: no leader");
  await signIn();
  await expect(page.getByRole("navigation")).toContainText("Signed in for this tab");
  expect(await page.evaluate(() => JSON.stringify(localStorage))).not.toContain("Basic");
});

test("a person with single sign-on acts once, and the history and the audit log have the same name", async ({ page, site }) => {
  const attachment = { holder: { kind: "role", name: "on-call" }, policy: "FlotillaOnCallAccess" };
  await site.cluster.send("access/attach-policy", attachment);
  await startSignIn(page, site);
  await logIn(page, "id-1");
  await expect(result(page)).toBeVisible();
  await page.goto(`${site.url}/ui/alerts?tab=silences&new=1&filter=Down`);
  await page.getByLabel("Comment").fill("once");
  await page.getByLabel("Author").fill("the team");
  await submitImpatiently(page, "Create silence");
  await expect(page.getByRole("article")).toHaveCount(1);
  await press(page, "Extend");
  await confirm(page, "Extend");
  await page.getByRole("tab", { name: "History" }).click();
  await expect(page.getByText("edited by ann@example.com; created by the team")).toBeVisible();
  const changes = await site.cluster.send("api/v1/audit?kind=change&principal=assumed-role/on-call/ann@example.com");
  expect((await changes.json()).data).toHaveLength(3);
  await site.cluster.send("access/detach-policy", attachment);
});
