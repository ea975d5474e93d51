import { parseDuration } from "../../lib/format";
import { pageHref, type Changes } from "../../lib/url";

export const PANELS_MAX = 12;
export const QUERIES_MAX = 6;
const REFRESH_SECONDS_MIN = 5;

/** The series of a query that are loaded at first, and the larger limits that the user can ask for. */
const SERIES_LIMITS = { graph: [500, 2500, 10_000], heatmap: [500, 2500, 10_000], table: [10_000, 100_000] };

/** The parameters of a panel besides `expr`. Those that Prometheus has too have its names, so its links work. */
const OPTIONS = ["tab", "range_input", "end_input", "step_input", "show_exemplars", "stacked", "log", "unit", "limit", "sort"] as const;

/** An empty option has its default. */
export type Panel = Record<(typeof OPTIONS)[number], string> & { expr: string[] };

export interface Page {
  panels: Panel[];
  refresh: string;
}

export const EMPTY_PANEL = { ...Object.fromEntries(OPTIONS.map((name) => [name, ""])), expr: [""] } as Panel;

function readPanel(params: URLSearchParams, prefix: string): Panel {
  const get = (name: string) => params.get(prefix + name) ?? "";
  const expr = params.getAll(`${prefix}expr`).slice(0, QUERIES_MAX);
  const panel = { ...Object.fromEntries(OPTIONS.map((name) => [name, get(name)])), expr: expr.length > 0 ? expr : [""] } as Panel;
  // Prometheus has these too.
  if (get("display_mode") === "stacked") panel.stacked = "1";
  if (get("display_mode") === "heatmap" && viewOf(panel) === "graph") panel.tab = "heatmap";
  if (get("res_type") === "fixed") panel.step_input ||= get("res_step");
  return panel;
}

const hasPrefix = (params: URLSearchParams, prefix: string) => [...params].some(([name, value]) => name.startsWith(prefix) && value);

export function readPage(params: URLSearchParams): Page {
  const prefixes = Array.from({ length: PANELS_MAX }, (_, index) => `g${index}.`);
  const panels = prefixes.filter((prefix, index) => index === 0 || hasPrefix(params, prefix)).map((prefix) => readPanel(params, prefix));
  return { panels, refresh: params.get("refresh") ?? "" };
}

export const isPanelParam = (name: string) => /^g\d+\./.test(name);

/** Returns the changes that replace the page in the address. Without a page, they remove it. */
export function pageChanges(page?: Page): Changes {
  const changes: Changes = {};
  for (const name of new URLSearchParams(location.search).keys()) if (isPanelParam(name)) changes[name] = null;
  page?.panels.forEach((panel, index) => {
    changes[`g${index}.expr`] = panel.expr.length > 1 ? panel.expr : (panel.expr[0] ?? "");
    for (const name of OPTIONS) changes[`g${index}.${name}`] = panel[name];
    // A panel without parameters would disappear.
    if (index > 0) changes[`g${index}.tab`] = viewOf(panel);
  });
  return { ...changes, refresh: page?.refresh ?? null, edit: null, from: null, to: null };
}

/** The address of the query page with these panels. */
export function panelsHref(panels: Partial<Panel>[]): string {
  const pairs = panels.flatMap((panel, index) =>
    Object.entries(panel).flatMap(([name, values]) => [values].flat().map((value) => [`g${index}.${name}`, value])),
  );
  const href = pageHref("query");
  return `${href}${href.includes("?") ? "&" : "?"}${new URLSearchParams(pairs.filter(([, value]) => value))}`;
}

/** Prometheus 2 numbers its tabs. */
export const viewOf = ({ tab }: Panel) => (tab === "1" || tab === "table" ? "table" : tab === "heatmap" ? tab : "graph");

export const letterOf = ({ expr }: Panel, index: number) => (expr.length > 1 ? String.fromCharCode(65 + index) : "");

/** `end_input` is in UTC, as in Prometheus. */
export const formatEnd = (seconds: number) => new Date(seconds * 1000).toISOString().slice(0, 19).replace("T", " ");

export function timesOfPanel(panel: Pick<Panel, "range_input" | "end_input" | "step_input">) {
  const end = Date.parse(`${panel.end_input.replace(" ", "T")}Z`) / 1000;
  return {
    seconds: parseDuration(panel.range_input) ?? 3600,
    end: Number.isNaN(end) ? undefined : end,
    step: parseDuration(panel.step_input) ?? (Number(panel.step_input) > 0 ? Number(panel.step_input) : undefined),
  };
}

/** The most series of each query, and the next larger limit if there is one. */
export function limitsOf(panel: Panel) {
  const limits = SERIES_LIMITS[viewOf(panel)];
  const limit = Math.min(Math.max(Math.floor(Number(panel.limit)) || 0, Math.min(...limits)), Math.max(...limits));
  return { limit, next: limits.find((larger) => larger > limit) };
}

export function refreshSeconds({ refresh }: Pick<Page, "refresh">): number | undefined {
  const seconds = parseDuration(refresh);
  // A timer of more than 24 days would fire at once.
  return seconds && Math.min(Math.max(seconds, REFRESH_SECONDS_MIN), 86400);
}
