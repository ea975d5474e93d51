import { browserNowMs } from "../lib/clock";
import { ApiError, fetchData, send } from "./client";
import { forgetCredentials, keepInTab, keepSession, sessionExpiry } from "./credentials";

const SIGN_OUT_WARNING = "flotilla.signOutWarning";
const SIGN_OUT_TIMEOUT_MS = 15_000;

export interface NewSession {
  authorization: string;
  expiresInMs: number;
}

const isRefusal = (error: unknown) => error instanceof ApiError && error.status === 403;

/** Shares a session with all tabs, after checking that the browser has kept its cookie. */
export async function adopt({ authorization, expiresInMs }: NewSession) {
  const expiresAt = browserNowMs() + expiresInMs;
  await send("access/caller", { authorization }).catch((error: unknown) => {
    if (isRefusal(error)) throw new Error("The session was not accepted. Allow cookies for this site, and try again.");
  });
  keepSession({ authorization, expiresAt });
}

/** Exchanges a key or token for a session. If that fails, this tab uses the key or token itself. */
export async function signIn(authorization: string) {
  await send("access/caller", { authorization });
  try {
    await adopt(await fetchData<NewSession>("session", { method: "POST", authorization }));
  } catch {
    keepInTab(authorization);
  }
}

export async function signOut() {
  try {
    if (sessionExpiry() !== undefined) await send("session", { method: "DELETE", signal: AbortSignal.timeout(SIGN_OUT_TIMEOUT_MS) });
  } catch (error) {
    if (!isRefusal(error)) sessionStorage.setItem(SIGN_OUT_WARNING, (error as Error).message);
  }
  forgetCredentials();
}

/** Why the sign-out before this page was loaded did not reach the cluster. */
export const signOutWarning = sessionStorage.getItem(SIGN_OUT_WARNING);
sessionStorage.removeItem(SIGN_OUT_WARNING);
