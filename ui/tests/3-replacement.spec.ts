import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { freeAddresses } from "./cluster";
import { test } from "./fixtures";

test("behind a proxy that strips a prefix, the pages of a replaced Prometheus show what is true of it", async ({ page }) => {
  const [node, rpc, outside = ""] = await freeAddresses(3);
  const proxy = createServer((incoming, outgoing) => {
    const path = /^\/mon(?:\/|(?=\?)|$)(.*)/.exec(incoming.url ?? "")?.[1];
    if (path === undefined) return void outgoing.writeHead(incoming.url?.startsWith("/am/") ? 200 : 404).end();
    const forwarded = request(`http://${node}/${path}`, { method: incoming.method, headers: incoming.headers }, (response) =>
      response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers)),
    );
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  });
  await once(proxy.listen(Number(outside.split(":")[1]), "127.0.0.1"), "listening");
  const cwd = mkdtempSync(join(tmpdir(), "flotilla-ui-"));
  writeFileSync(join(cwd, "a.rules"), "groups: [{name: g, interval: 1s, rules: [{alert: Paged, expr: vector(1)}]}]");
  const alerting = `{alertmanagers: [{path_prefix: /am, static_configs: [targets: ['${outside}']]}]}`;
  writeFileSync(join(cwd, "prometheus.yml"), `{rule_files: [a.rules], alerting: ${alerting}}`);
  const flags = [`--web.listen-address=${node}`, `--rpc.listen-address=${rpc}`, `--supervisor-pid=${process.pid}`, "--log.level=error"];
  const prefix = [`--web.external-url=http://${outside}/mon`, "--web.route-prefix=/"];
  const server = spawn(process.env.UI_BINARY ?? "", ["prometheus", ...flags, ...prefix], { cwd, stdio: ["ignore", "ignore", "inherit"] });
  try {
    await expect(async () => expect(await (await fetch(`http://${node}/api/v1/alerts`)).text()).toContain("firing")).toPass();
    const kept =
      "/ /?a=b /graph?g0.expr=up /query /classic/graph /alerts /alerts/ /rules /targets /service-discovery /status /config /flags";
    for (const path of ["", ...kept.split(" "), "/tsdb-status", "/alertmanager-discovery"]) {
      await page.goto(`http://${outside}/mon${path}`);
      await expect(page.getByRole("navigation").getByRole("link", { name: "Query" })).toBeVisible();
      await expect(page.getByRole("heading", { level: 1 })).not.toHaveText("Not found");
      expect(page.url()).toContain(`http://${outside}/mon/ui/`);
    }
    await page.goto(`http://${node}/`);
    await page.getByRole("navigation").getByRole("link", { name: "Access" }).click();
    await expect(page.getByRole("main")).toContainText("everyone may read, and only flags allow changes");
    await expect(page.getByRole("button", { name: /^Create/ })).toHaveCount(0);

    await page.goto(`http://${outside}/mon/alerts`);
    await expect(page.getByRole("note").getByRole("link")).toHaveText(`http://${outside}/am`);
    await page.getByRole("link", { name: "Why?" }).click();
    await expect(page.getByRole("main")).toContainText("It is sent to the external Alertmanager");
    await expect(page.getByRole("main")).not.toContainText("nobody");
    await expect(page.getByRole("tab", { name: "Silences" })).toHaveCount(0);
  } finally {
    await page.close();
    if (server.kill("SIGKILL")) await once(server, "exit");
    proxy.close().closeAllConnections();
    rmSync(cwd, { recursive: true });
  }
});
