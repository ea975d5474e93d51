import { randomUUID } from "node:crypto";
import { expect, type Page } from "@playwright/test";
import { ROOT_AUTHORIZATION, type Cluster } from "./cluster";
import { test as base } from "./fixtures";

type Labels = Record<string, string>;

export interface Silence {
  id: string;
  matchers: { name: string; value: string }[];
  startsAt: string;
  endsAt: string;
  createdBy: string;
  comment: string;
  annotations: Labels;
  status: { state: string };
}

export class Workspace {
  readonly id = `alerts-${randomUUID().slice(0, 8)}`;

  constructor(private cluster: Cluster) {}

  send = (route: string, body?: string | object, method?: string) => this.cluster.send(`workspaces/${this.id}/${route}`, body, method);

  text = async (route: string) => (await this.send(route)).text();

  /** Stores samples, each given by its age in seconds and its value. */
  write(metric: Labels, ...samples: [number, number][]) {
    const [timestamps, values] = [samples.map(([age]) => Date.now() - 1000 * age), samples.map(([, value]) => value)];
    return this.send("api/v1/import", `${JSON.stringify({ metric, timestamps, values })}\n`);
  }

  read = async <T>(route: string) => (await (await this.send(route)).json()) as T;

  url = (params: Labels = {}, page = "alerts") =>
    `${this.cluster.url}/ui/${page}?${new URLSearchParams({ workspace: this.id, ...params })}`;

  silences = () => this.read<Silence[]>("alertmanager/api/v2/silences");

  /** Posts alerts that fire for an hour. */
  fire(...alerts: { labels: Labels; annotations?: Labels; generatorURL?: string }[]) {
    const endsAt = new Date(Date.now() + 3_600_000);
    return this.send(
      "alertmanager/api/v2/alerts",
      alerts.map((alert) => ({ ...alert, startsAt: new Date(), endsAt })),
    );
  }

  /** Creates a silence of an hour. */
  silence(labels: Labels, fields: object = {}) {
    const matchers = Object.entries(labels).map(([name, value]) => ({ name, value, isRegex: false }));
    const times = { startsAt: new Date(), endsAt: new Date(Date.now() + 3_600_000) };
    return this.send("alertmanager/api/v2/silences", { matchers, ...times, createdBy: "ada", comment: "known", ...fields });
  }
}

/** Each test has its own workspace. It is deleted afterwards, because failing rules and receivers degrade the cluster. */
export const test = base.extend<{ workspace: Workspace }>({
  workspace: async ({ cluster, page }, provide) => {
    const workspace = new Workspace(cluster);
    const change = (method: string, route: string, body?: string) =>
      expect(async () => {
        const response = await fetch(`${cluster.url}/${route}`, { method, body, headers: { Authorization: ROOT_AUTHORIZATION } });
        expect(response.ok, await response.text()).toBe(true);
      }).toPass({ timeout: 60_000 });
    await change("PUT", `cluster/workspaces/${workspace.id}`, "{}");
    await provide(workspace);
    await page.context().close();
    await change("DELETE", `workspaces/${workspace.id}`);
  },
});

export async function fill(page: Page, label: string, text: string) {
  await page.getByLabel(label).fill(text);
  await page.keyboard.press("Enter");
}

/** Checks that nothing makes the page wider than the window, and keeps a screenshot of each width and theme. */
export async function checkLayout(page: Page, name: string) {
  for (const width of [400, 1280]) {
    await page.setViewportSize({ width, height: 900 });
    const outside = () =>
      [...document.querySelectorAll("html, main button, main a, [role=dialog] button")]
        .filter(
          (element) => Math.max(element.getBoundingClientRect().right, element.matches("html") ? element.scrollWidth : 0) > innerWidth,
        )
        .map((element) => element.textContent?.slice(0, 40));
    await expect.poll(() => page.evaluate(outside), { timeout: 10_000 }).toEqual([]);
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      await expect(page.locator("html")).toHaveAttribute("data-mantine-color-scheme", colorScheme);
      await page.screenshot({ path: test.info().outputPath(`${name}-${width}-${colorScheme}.png`), animations: "disabled" });
    }
  }
}
