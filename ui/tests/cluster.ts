import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "@playwright/test";

export const ROOT = { id: "ROOT", secret: "secret-of-the-browser-tests" };
export const ROOT_AUTHORIZATION = `Basic ${btoa(`${ROOT.id}:${ROOT.secret}`)}`;

export async function freeAddresses(count: number): Promise<string[]> {
  const servers = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses;
}

/** Three nodes with access control. */
export class Cluster {
  url = "";
  /** The addresses of all nodes. */
  urls: string[] = [];
  /** Further flags of single nodes, by index. */
  nodeFlags: Record<number, string[]> = {};
  protected directory = mkdtempSync(join(tmpdir(), "flotilla-ui-"));
  private nodes: ChildProcess[] = [];

  async start(...moreFlags: string[]) {
    const binary = process.env.UI_BINARY;
    if (!binary) throw new Error("UI_BINARY must name a flotilla binary that was built with the UI");
    const addresses = await freeAddresses(6);
    const [http, rpc] = [addresses.slice(0, 3), addresses.slice(3)];
    const env = { FLOTILLA_AUTH__ROOT_ACCESS_KEY: ROOT.id, FLOTILLA_AUTH__ROOT_SECRET_KEY: ROOT.secret };
    const backups = mkdtempSync(join(this.directory, "backups-"));
    this.url = `http://${http[0]}`;
    this.urls = http.map((address) => `http://${address}`);
    this.nodes = http.map((address, index) => {
      const flags = [
        `--node-name=node-${index + 1}`,
        `--data=${join(this.directory, String(index))}`,
        `--web.listen-address=${address}`,
        `--rpc.listen-address=${rpc[index]}`,
        `--initial-nodes=${rpc.join(",")}`,
        `--backup.url=file://${backups}`,
        `--supervisor-pid=${process.pid}`,
        ...moreFlags,
        ...(this.nodeFlags[index] ?? []),
      ];
      return spawn(binary, ["serve", "--root-may-write", "--log.level=error", ...flags], { env, stdio: ["ignore", "ignore", "inherit"] });
    });
    for (const address of http)
      await expect(async () => expect((await fetch(`http://${address}/-/ready`)).status).toBe(200)).toPass({ timeout: 120_000 });
  }

  /** Sends a request as root, and repeats it while the cluster is unavailable. */
  async send(route: string, body?: string | object, method = body ? "POST" : "GET"): Promise<Response> {
    const headers = { Authorization: ROOT_AUTHORIZATION, "Content-Type": typeof body === "string" ? "text/plain" : "application/json" };
    const init = { method, headers, body: typeof body === "object" ? JSON.stringify(body) : body };
    for (;;) {
      const response = await fetch(`${this.url}/${route}`, init);
      if (response.ok) return response;
      if (response.status !== 503) throw new Error(`${route}: ${response.status} ${await response.text()}`);
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }

  /** Writes ten minutes of a rising value to each series. */
  write(...series: Record<string, string>[]): Promise<Response> {
    const values = Array.from({ length: 40 }, (_, index) => index + 1);
    const timestamps = values.map((value) => Date.now() - (41 - value) * 15_000);
    return this.send("api/v1/import", series.map((metric) => `${JSON.stringify({ metric, values, timestamps })}\n`).join(""));
  }

  /** Makes a node hang, or lets it go on. */
  signal = (index: number, signal: "SIGSTOP" | "SIGCONT") => this.nodes[index]?.kill(signal);

  async kill(index: number) {
    const node = this.nodes[index];
    if (node?.kill("SIGKILL")) await once(node, "exit");
  }

  async stop() {
    await Promise.all(this.nodes.map((_, index) => this.kill(index)));
    rmSync(this.directory, { recursive: true });
  }
}
