import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import Provider from "oidc-provider";

export const CLIENT = { id: "flotilla-ui", secret: "a secret: with+odd/characters%" };

export async function listen(server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** An OpenID Connect provider. Its login page takes the name of any account in `accounts`. */
export class IdentityProvider {
  url = "";
  accounts: Record<string, object> = {};
  /** Replaces claims of ID tokens, which are then signed again. */
  changedClaims?: object;
  private key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;
  private server = createServer();

  async start(redirectUri: string) {
    this.url = await listen(this.server);
    const provider = new Provider(this.url, {
      clients: [{ client_id: CLIENT.id, client_secret: CLIENT.secret, redirect_uris: [redirectUri] }],
      jwks: { keys: [this.key.export({ format: "jwk" })] },
      cookies: { keys: ["cookie-key"] },
      claims: { email: ["email", "email_verified"], profile: ["preferred_username"], groups: ["groups"] },
      conformIdTokenClaims: false,
      pkce: { required: () => true },
      ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
      features: { devInteractions: { enabled: false } },
      findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...this.accounts[sub] }) }),
    });
    provider.use(async (context, next) => {
      await next();
      const body = context.body as { id_token?: string } | undefined;
      if (body?.id_token && this.changedClaims) body.id_token = this.change(body.id_token);
    });
    const serve = provider.callback();
    this.server.on("request", (request, response) =>
      request.url?.startsWith("/interaction/") ? this.logIn(provider, request, response) : serve(request, response),
    );
  }

  private async logIn(provider: Provider, request: IncomingMessage, response: ServerResponse) {
    const accountId = new URL(request.url ?? "", this.url).searchParams.get("account");
    if (accountId === null) {
      const form = '<link rel="icon" href="data:,"><form><input name="account" aria-label="Account"><button>Log in</button></form>';
      return void response.writeHead(200, { "Content-Type": "text/html" }).end(form);
    }
    if (!this.accounts[accountId])
      return provider.interactionFinished(request, response, { error: "access_denied", error_description: "unknown account" });
    const grant = new provider.Grant({ accountId, clientId: CLIENT.id });
    grant.addOIDCScope(String((await provider.interactionDetails(request, response)).params.scope));
    await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  }

  private change(token: string): string {
    const [header, payload = ""] = token.split(".");
    const claims = { ...JSON.parse(Buffer.from(payload, "base64url").toString()), ...this.changedClaims };
    const message = `${header}.${Buffer.from(JSON.stringify(claims)).toString("base64url")}`;
    return `${message}.${sign("sha256", Buffer.from(message), this.key).toString("base64url")}`;
  }

  stop() {
    this.server.close().closeAllConnections();
  }
}
