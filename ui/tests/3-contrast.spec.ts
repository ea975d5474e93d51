import { expect, type Page } from "@playwright/test";
import axe from "axe-core";
import { test } from "./fixtures";

const RULES = "groups: [{name: g, interval: 1s, rules: [{alert: A, expr: m, labels: {severity: critical}}, {alert: B, expr: m, for: 1h}]}]";

// The page of the Alertmanager configuration gets a 404 while there is none.
test.use({ expectedStatuses: /^404$/ });

async function faintTexts(page: Page): Promise<string[]> {
  await expect(page.getByRole("heading", { level: 1 })).toBeVisible();
  await page.waitForLoadState("networkidle");
  await page.evaluate(axe.source);
  const { violations } = (await page.evaluate("axe.run({ runOnly: ['color-contrast'] })")) as axe.AxeResults;
  return violations.flatMap(({ nodes }) => nodes.map(({ html, any }) => `${page.url()}: ${html.slice(0, 200)}: ${any[0]?.message}`));
}

test("the text of every page has the contrast of WCAG AA in the light theme", async ({ page, cluster, open }) => {
  await cluster.write({ __name__: "m", job: "a" });
  await cluster.send("config/v1/rules/contrast", RULES, "PUT");
  const alerts = ["critical", "warning", "info"].map((severity) => ({ labels: { alertname: "Faint", severity } }));
  await cluster.send("alertmanager/api/v2/alerts", alerts);
  await page.emulateMedia({ colorScheme: "light" });
  await open("query", { "g0.expr": 'sum by (job) (rate(m{job="a"}[5m])) > 0' });
  const found = await faintTexts(page);
  const links = await page.getByRole("navigation").getByRole("link").all();
  expect(links.length).toBeGreaterThan(10);
  for (const link of links) {
    await link.click();
    found.push(...(await faintTexts(page)));
    for (const tab of await page.getByRole("tab", { selected: false }).allTextContents()) {
      await page.getByRole("tab", { name: tab, exact: true }).click();
      found.push(...(await faintTexts(page)));
    }
  }
  await cluster.send("config/v1/rules/contrast", undefined, "DELETE");
  await cluster.send(
    "alertmanager/api/v2/alerts",
    alerts.map((alert) => ({ ...alert, endsAt: new Date().toISOString() })),
  );
  expect(found).toEqual([]);
});
