const TABS: Record<string, string> = { alerts: "alerts", silences: "silences", status: "routing" };

/**
 * Notifications link to pages of Alertmanager's own UI, such as `#/silences/new?filter=...`. Returns the address of the matching view of
 * the alerts page, or undefined for any other address.
 */
export function translateFragment(href: string): string | undefined {
  const url = new URL(href);
  const [, page = "", rest = "", search = ""] = /^#\/(alerts|silences|status)([^?]*)\??(.*)$/s.exec(url.hash) ?? [];
  const tab = TABS[page];
  if (!tab || !url.pathname.endsWith("/alerts")) return undefined;
  const given = new URLSearchParams(search);
  url.hash = "";
  url.searchParams.set("tab", tab);
  if (page === "silences" && rest.startsWith("/new")) url.searchParams.set("new", "1");
  for (const name of ["filter", "receiver", "comment"]) {
    const value = given.get(name);
    if (value) url.searchParams.set(name, value);
  }
  return url.href;
}
