// The browser's part of the authorization code flow. The node redeems the code and verifies the ID token.

import * as oauth from "oauth4webapi";
import { fetchData } from "../api/client";
import { adopt, type NewSession } from "../api/session";
import { navigate } from "../lib/url";

const PENDING = "flotilla.pendingSignIn";

interface Provider {
  issuer: string;
  clientId: string;
  scope: string;
  authorizationEndpoint: string;
  returnsIssuer: boolean;
}

/** What the tab keeps while it is at the provider. */
interface Pending {
  provider: Provider;
  state: string;
  codeVerifier: string;
  nonceSecret: string;
  redirectUri: string;
  link: string;
}

export interface RoleOffer {
  name: string;
  roles: string[];
  ticket: string;
}

/** Leaves the page for the identity provider. */
export async function begin() {
  if (!isSecureContext) throw new Error("Single sign-on needs HTTPS.");
  const provider = await fetchData<Provider>("sso", { authorization: "" });
  const pending: Pending = {
    provider,
    state: oauth.generateRandomState(),
    codeVerifier: oauth.generateRandomCodeVerifier(),
    nonceSecret: oauth.generateRandomNonce(),
    redirectUri: new URL("callback", location.href).href,
    link: location.href,
  };
  const parameters = {
    response_type: "code",
    client_id: provider.clientId,
    redirect_uri: pending.redirectUri,
    scope: provider.scope,
    state: pending.state,
    // The nonce is the hash of a secret, like the challenge.
    nonce: await oauth.calculatePKCECodeChallenge(pending.nonceSecret),
    code_challenge: await oauth.calculatePKCECodeChallenge(pending.codeVerifier),
    code_challenge_method: "S256",
  };
  const url = new URL(provider.authorizationEndpoint);
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  sessionStorage.setItem(PENDING, JSON.stringify(pending));
  location.assign(url);
}

function codeOf(response: URL, { provider, state }: Pending): string {
  const server = { issuer: provider.issuer, authorization_response_iss_parameter_supported: provider.returnsIssuer };
  try {
    return oauth.validateAuthResponse(server, { client_id: provider.clientId }, response, state).get("code") ?? "";
  } catch (error) {
    if (error instanceof oauth.AuthorizationResponseError)
      throw new Error(`The identity provider refused the sign-in: ${error.error_description ?? error.error}`);
    throw new Error(`The response of the identity provider does not match this sign-in: ${(error as Error).message}`);
  }
}

/** Handles the redirect from the provider, and restores the link that the user opened. Returns an offer if the user must choose a role. */
export async function complete(): Promise<RoleOffer | null> {
  const response = new URL(location.href);
  const pending = JSON.parse(sessionStorage.getItem(PENDING) ?? "null") as Pending | null;
  sessionStorage.removeItem(PENDING);
  // The link comes from this tab's storage and never from the address. `replaceState` also rejects other origins.
  navigate(pending?.link ?? "./", true);
  if (!pending) throw new Error("This tab has not started a sign-in. Try again.");
  const { codeVerifier, nonceSecret, redirectUri } = pending;
  const json = { code: codeOf(response, pending), codeVerifier, nonceSecret, redirectUri };
  const result = await fetchData<NewSession | RoleOffer>("sso", { json, authorization: "" });
  if ("roles" in result) return result;
  await adopt(result);
  return null;
}

export const choose = async ({ ticket }: RoleOffer, role: string) =>
  adopt(await fetchData<NewSession>("sso", { json: { ticket, role }, authorization: "" }));
