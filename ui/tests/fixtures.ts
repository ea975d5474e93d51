import { test as base, expect, type Page } from "@playwright/test";
import { Cluster, ROOT_AUTHORIZATION } from "./cluster";

interface Fixtures {
  /** The HTTP statuses that the tests of a file provoke, which the browser logs as errors. 0 stands for no response. */
  expectedStatuses: RegExp | null;
  /** Opens a page of the UI as root. */
  open: (page: string, params?: Record<string, string>) => Promise<void>;
}

/** An election on a busy machine can make a request fail with 503. The page repeats such reads. */
const isElection = (message: string) => message.includes("the server responded with a status of 503");

const statusOf = (message: string) => (message.includes("net::ERR_") ? "0" : (/a status of (\d+)/.exec(message)?.[1] ?? ""));

export const signInAsRoot = (page: Page) =>
  page.addInitScript((value) => sessionStorage.setItem("flotilla.authorization", value), ROOT_AUTHORIZATION);

export const test = base.extend<Fixtures, { cluster: Cluster }>({
  cluster: [
    // eslint-disable-next-line no-empty-pattern -- Playwright requires a pattern.
    async ({}, provide) => {
      const cluster = new Cluster();
      try {
        await cluster.start();
        await provide(cluster);
      } finally {
        await cluster.stop();
      }
    },
    { scope: "worker" },
  ],
  expectedStatuses: [null, { option: true }],
  page: async ({ page, expectedStatuses }, provide) => {
    const problems: string[] = [];
    const isExpected = (message: string) => isElection(message) || expectedStatuses?.test(statusOf(message));
    page.on(
      "console",
      (message) =>
        message.type() === "error" && !isExpected(message.text()) && problems.push(`${message.text()} ${message.location().url}`),
    );
    page.on("pageerror", (error) => problems.push(error.message));
    page.on("request", (request) => /^https?:\/\/(?!127\.0\.0\.1:)/.test(request.url()) && problems.push(`request to ${request.url()}`));
    await provide(page);
    expect(problems).toEqual([]);
  },
  open: async ({ page, cluster }, provide) => {
    await signInAsRoot(page);
    await provide(async (name, params = {}) => void (await page.goto(`${cluster.url}/ui/${name}?${new URLSearchParams(params)}`)));
  },
});

export const press = (page: Page, name: string) => page.getByRole("button", { name, exact: true }).click();

/** Submits the open dialog and waits until it has closed. */
export async function confirm(page: Page, name: string) {
  await page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
  await expect(page.getByRole("dialog")).toBeHidden();
}

/** Lets the next change reach the node, and drops its response. Returns the changes that the page sends from now on. */
export async function loseNextResponse(page: Page): Promise<string[]> {
  const changes: string[] = [];
  await page.route(/^(?!.*(\/query|\/check_|dry-run))/, async (route) => {
    const request = route.request();
    if (request.method() === "GET" || changes.push(`${request.method()} ${request.url()}`) > 1) return route.fallback();
    await expect(async () => expect((await route.fetch()).status()).not.toBe(503)).toPass();
    await route.abort();
  });
  return changes;
}

/** Submits a dialog as an impatient user does, and again after its response was lost. */
export async function submitImpatiently(page: Page, name: string) {
  const [changes, dialog] = [await loseNextResponse(page), page.getByRole("dialog")];
  const button = dialog.getByRole("button", { name, exact: true });
  await expect(button).toBeEnabled();
  await button.evaluate((element: HTMLElement) => [1, 2, 3].forEach(() => element.click()));
  const unknown = dialog.getByText("The change may have been made.");
  await expect(unknown).toBeVisible();
  expect(changes).toHaveLength(1);
  await button.click();
  await expect(unknown).toBeHidden();
  await expect(dialog.locator("[data-loading]")).toHaveCount(0);
  await page.unrouteAll({ behavior: "ignoreErrors" });
}
