import { test as base, expect, type Page } from "@playwright/test";
import { Cluster, ROOT_AUTHORIZATION } from "./cluster";

interface Fixtures {
  /** The HTTP statuses that the tests of a file provoke, which the browser logs as errors. */
  expectedStatuses: RegExp | null;
  /** Opens a page of the UI as root. */
  open: (page: string, params?: Record<string, string>) => Promise<void>;
}

/** An election on a busy machine can make a request fail with 503. The page repeats such reads. */
const isElection = (message: string) => message.includes("the server responded with a status of 503");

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
    const isExpected = (message: string) => isElection(message) || expectedStatuses?.test(/a status of (\d+)/.exec(message)?.[1] ?? "");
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
