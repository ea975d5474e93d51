import { useMemo, useSyncExternalStore } from "react";

export type Changes = Record<string, string | string[] | null>;

function subscribe(listener: () => void) {
  window.addEventListener("popstate", listener);
  return () => window.removeEventListener("popstate", listener);
}

/** Identifies the entry of the browser's history. A reload and the Back button return to it, and a link to the same address does not. */
export function historyEntry(): number {
  if (typeof history.state !== "number") history.replaceState(Math.random(), "");
  return history.state as number;
}

export function navigate(href: string, replace = false) {
  if (new URL(href, location.href).href === location.href) return;
  history[replace ? "replaceState" : "pushState"](null, "", href);
  window.dispatchEvent(new PopStateEvent("popstate"));
}

/** Returns the last segment of the path, which is empty for the home page. */
export function usePage(): string {
  return useSyncExternalStore(subscribe, () => location.pathname.slice(location.pathname.lastIndexOf("/") + 1));
}

export function useParams(): URLSearchParams {
  const search = useSyncExternalStore(subscribe, () => location.search);
  return useMemo(() => new URLSearchParams(search), [search]);
}

/** Changes parameters of the current page. An empty value removes the parameter, and an array repeats it. */
export function setParams(changes: Changes, replace = false) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(changes)) {
    if (value && typeof value === "string") url.searchParams.set(name, value);
    else url.searchParams.delete(name);
    if (Array.isArray(value)) for (const one of value) url.searchParams.append(name, one);
  }
  navigate(url.href, replace);
}

export function useParam(name: string, fallback = ""): string {
  return useParams().get(name) ?? fallback;
}

/** Returns the address of a page in the current workspace. */
export function pageHref(page: string, params: Record<string, string> = {}): string {
  const workspace = new URLSearchParams(location.search).get("workspace");
  const search = new URLSearchParams({ ...(workspace ? { workspace } : {}), ...params }).toString();
  return `./${page}${search && `?${search}`}`;
}

export const graphHref = (expr: string) => pageHref("query", { "g0.expr": expr, "g0.tab": "graph" });

/** Whether untrusted text may become the target of a link. */
export const isWebUrl = (text: string) => /^https?:\/\/\S+$/i.test(text);
