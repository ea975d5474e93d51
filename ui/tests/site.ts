import { createServer, request } from "node:http";
import { expect } from "@playwright/test";
import { Cluster, ROOT_AUTHORIZATION } from "./cluster";
import { CLIENT, IdentityProvider, listen } from "./provider";

const PREFIX = "/metrics";
/** The duration of sessions that begin on the third node. */
export const SHORT_SESSION_S = 20;

/** A cluster with single sign-on, behind a load balancer that adds a path prefix. */
export class Site {
  url = "";
  cluster = new Cluster();
  provider = new IdentityProvider();
  /** The node that gets the next requests. */
  node = 0;
  /** Changes the address at which the provider returns the browser. */
  changeCallback?: (parameters: URLSearchParams) => void;

  private balancer = createServer((incoming, outgoing) => {
    const url = new URL(incoming.url ?? "", this.url);
    if (!url.pathname.startsWith(`${PREFIX}/`)) return void outgoing.writeHead(404).end();
    if (url.pathname.endsWith("/callback") && this.changeCallback) {
      this.changeCallback(url.searchParams);
      this.changeCallback = undefined;
      return void outgoing.writeHead(302, { Location: url.href }).end();
    }
    const target = `${this.cluster.urls[this.node]}${incoming.url?.slice(PREFIX.length)}`;
    const forwarded = request(target, { method: incoming.method, headers: incoming.headers }, (response) =>
      response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers)),
    );
    incoming.pipe(forwarded.on("error", () => outgoing.destroy()));
  });

  /** The issuer as policies name it. */
  get issuer() {
    return this.provider.url.replace("http://", "");
  }

  async start() {
    this.url = (await listen(this.balancer)) + PREFIX;
    await this.provider.start(`${this.url}/ui/callback`);
    this.cluster.nodeFlags = { 2: [`--auth.session-duration=${SHORT_SESSION_S}s`] };
    await this.cluster.start(
      `--auth.sso-issuer=${this.provider.url}`,
      `--auth.sso-client-id=${CLIENT.id}`,
      `--auth.sso-client-secret=${CLIENT.secret}`,
      "--auth.sso-scopes=email,profile,groups",
    );
    const begin = (url: string) => fetch(`${url}/session`, { method: "POST", headers: { Authorization: ROOT_AUTHORIZATION } });
    for (const url of this.cluster.urls) await expect.poll(async () => (await begin(url)).status).toBe(200);
  }

  /** Creates a read-only role for those whose `claim` has `value`, and waits until all nodes know it. */
  async createRole(name: string, claim: "groups" | "email", value: string) {
    const Condition = { "ForAnyValue:StringEquals": { [`${this.issuer}:${claim}`]: value } };
    const Statement = { Effect: "Allow", Action: "sts:AssumeRoleWithWebIdentity", Principal: { Federated: this.issuer }, Condition };
    await this.cluster.send("access/create-role", { name, trust: JSON.stringify({ Version: "2012-10-17", Statement }) });
    await this.cluster.send("access/attach-policy", { holder: { kind: "role", name }, policy: "FlotillaReadOnlyAccess" });
    const check = (url: string) =>
      fetch(`${url}/access/check?principal=role/${name}&action=aps:QueryMetrics`, { headers: { Authorization: ROOT_AUTHORIZATION } });
    for (const url of this.cluster.urls) await expect.poll(async () => (await (await check(url)).json()).data?.isAllowed).toBe(true);
  }

  async stop() {
    this.balancer.close().closeAllConnections();
    this.provider.stop();
    await this.cluster.stop();
  }
}
