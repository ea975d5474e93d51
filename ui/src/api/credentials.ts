// A session has two parts. One is in an HttpOnly cookie, and the other is here in `localStorage`, where all tabs find it. Neither works
// alone. If the node cannot issue a session, the key or token itself is kept in `sessionStorage`, for one tab.

import { browserNowMs } from "../lib/clock";

/** Clusters behind different path prefixes share the storage. */
const scope = new URL("../", location.href).pathname;
const SHARED = `flotilla.session.${scope}`;
const OF_TAB = "flotilla.authorization";
/** Changes at each sign-out. A tab compares it with its own copy, so it notices a sign-out even if it was not loaded at the time. */
const SIGN_OUT = `flotilla.signOut.${scope}`;
const DRAFT_PREFIX = "flotilla.draft.";

interface SharedSession {
  authorization: string;
  /** By the browser's clock. */
  expiresAt: number;
}

const listeners = new Set<() => void>();
const notify = () => listeners.forEach((listener) => listener());
let refused: string | null = null;

function shared(): SharedSession | null {
  try {
    return JSON.parse(localStorage.getItem(SHARED) ?? "null") as SharedSession | null;
  } catch {
    return null;
  }
}

const stored = () => sessionStorage.getItem(OF_TAB) ?? shared()?.authorization ?? null;

/** When the session expires. Undefined if the tab has a key or token instead. */
export const sessionExpiry = () => (sessionStorage.getItem(OF_TAB) ? undefined : shared()?.expiresAt);

/** Returns the value of the `Authorization` header, or null if the user must sign in. */
export function getAuthorization(): string | null {
  const authorization = stored();
  return authorization === refused ? null : authorization;
}

/** Says why the stored credentials are no longer used. */
export function endNotice(): string | undefined {
  if (!stored() || getAuthorization()) return undefined;
  return browserNowMs() >= (sessionExpiry() ?? Infinity) ? "Your session has expired." : "Your session has ended.";
}

export function onCredentialsChange(listener: () => void) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/** Stops using credentials that the node no longer accepts. Drafts stay. */
export function markRefused(authorization: string) {
  if (authorization !== getAuthorization()) return;
  refused = authorization;
  notify();
}

let expiryTimer: number | undefined;

/** Timers stand still while a computer sleeps, so this looks at the clock at least every ten seconds. */
function watchExpiry() {
  clearTimeout(expiryTimer);
  const [authorization, left] = [getAuthorization(), (sessionExpiry() ?? Infinity) - browserNowMs()];
  if (!authorization || left === Infinity) return;
  if (left <= 0) markRefused(authorization);
  else expiryTimer = window.setTimeout(watchExpiry, Math.min(left, 10_000));
}

export function keepSession(session: SharedSession) {
  sessionStorage.removeItem(OF_TAB);
  localStorage.setItem(SHARED, JSON.stringify(session));
  watchExpiry();
  notify();
}

export function keepInTab(authorization: string) {
  sessionStorage.setItem(OF_TAB, authorization);
  refused = null;
  notify();
}

/** Removes this tab's credentials and drafts if there was a sign-out since it last looked. Returns whether there was. */
function followSignOut(): boolean {
  const [latest, seen] = [localStorage.getItem(SIGN_OUT) ?? "", sessionStorage.getItem(SIGN_OUT)];
  const isNew = seen !== null && seen !== latest;
  if (isNew) {
    for (const key of Object.keys(sessionStorage)) if (key === OF_TAB || key.startsWith(DRAFT_PREFIX)) sessionStorage.removeItem(key);
  }
  sessionStorage.setItem(SIGN_OUT, latest);
  return isNew;
}

function synchronize() {
  const hasSignedOut = followSignOut();
  watchExpiry();
  notify();
  // Drafts and results are also in memory.
  if (hasSignedOut) location.reload();
}

/** Removes the credentials and the drafts of all tabs. */
export function forgetCredentials() {
  for (const key of Object.keys(localStorage)) if (key === SHARED || key.startsWith(DRAFT_PREFIX)) localStorage.removeItem(key);
  localStorage.setItem(SIGN_OUT, crypto.getRandomValues(new Uint32Array(2)).join("-"));
  synchronize();
}

followSignOut();
watchExpiry();
window.addEventListener("storage", ({ key }) => (key === null || key === SHARED || key === SIGN_OUT) && synchronize());
window.addEventListener("pageshow", ({ persisted }) => persisted && synchronize());
