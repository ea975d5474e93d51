import { useQuery, useQueryClient } from "@tanstack/react-query";
import { path, send } from "../../api/client";
import { useSession } from "../../app/session";
import { formatDuration, parseDuration } from "../../lib/format";
import { setParams } from "../../lib/url";
import { EMPTY_PANEL, formatEnd, limitsOf, pageChanges, refreshSeconds, timesOfPanel, viewOf, type Page, type Panel } from "./panels";

export interface SavedPage {
  page: Page;
  etag: string;
}

const routeOf = (base: string, name: string) => base + path`/pages/${name}`;

async function read(response: Response): Promise<SavedPage> {
  const { data } = (await response.json()) as { data: { panels: Partial<Panel>[]; refresh?: string } };
  const panels = data.panels.map((panel) => ({ ...EMPTY_PANEL, ...panel }));
  return { page: { panels, refresh: data.refresh ?? "" }, etag: response.headers.get("ETag") ?? "" };
}

/** Returns a page as it is shown: without empty queries, and without options that are invalid and so have no effect. */
export function normalized(page: Page): Page {
  const panels = page.panels.map((panel) => {
    const [{ end, step }, seconds] = [timesOfPanel(panel), parseDuration(panel.range_input)];
    return {
      ...panel,
      expr: panel.expr.filter((query) => query.trim()),
      tab: viewOf(panel),
      range_input: seconds ? formatDuration(Math.max(1, seconds)) : "",
      end_input: end === undefined ? "" : formatEnd(end),
      step_input: step ? panel.step_input : "",
      limit: panel.limit && String(limitsOf(panel).limit),
    };
  });
  const seconds = refreshSeconds(page);
  return { panels: panels.filter(({ expr }) => expr.length > 0), refresh: seconds ? formatDuration(seconds) : "" };
}

export function useSavedPage(name: string, enabled: boolean) {
  const { base } = useSession();
  return useQuery({
    queryKey: ["page", base, name],
    queryFn: async ({ signal }) => read(await send(routeOf(base, name), { signal })),
    enabled,
    gcTime: 0,
  });
}

export function usePageChanges() {
  const { base } = useSession();
  const client = useQueryClient();
  return {
    /** Stores a page and opens it. `headers` are the preconditions. */
    save: async (name: string, page: Page, headers: Record<string, string>) => {
      if (/^\.{0,2}$/.test(name)) throw new Error("Choose another name.");
      const saved = await read(await send(routeOf(base, name), { method: "PUT", json: normalized(page), headers }));
      client.setQueryData(["page", base, name], saved);
      setParams({ ...pageChanges(), page: name, etag: null });
    },
    /** Returns the current version of a page, or an empty text if it cannot be read. */
    etagOf: async (name: string) => (await send(routeOf(base, name)).catch(() => undefined))?.headers.get("ETag") ?? "",
    /** Deletes a page, but leaves its queries in the address. */
    remove: async (name: string, { page, etag }: SavedPage) => {
      await send(routeOf(base, name), { method: "DELETE", headers: { "If-Match": etag } });
      await client.cancelQueries({ queryKey: ["page", base, name] });
      setParams({ ...pageChanges(page), page: null, etag: null }, true);
      client.removeQueries({ queryKey: ["page", base, name] });
    },
  };
}
