/** Reads the members of a dashboard, which can have any type. */
import { COLUMNS } from "./layout";
import { numberOf, type Panel } from "./schema";

export type Json = Record<string, unknown>;

export const ROW_PIXELS = 38;

export const isObject = (value: unknown): value is Json => typeof value === "object" && value !== null && !Array.isArray(value);
export const objectOf = (value: unknown) => (isObject(value) ? value : {});
export const textOf = (value: unknown) => (typeof value === "string" ? value : "");
export const within = (value: unknown, min: number, max: number, fallback: number) =>
  Math.min(max, Math.max(min, Math.round(numberOf(value) ?? fallback)));

export function listOf(parent: Json, name: string): Json[] {
  const list = parent[name] ?? [];
  if (!Array.isArray(list) || !list.every(isObject)) throw new Error(`The dashboard is damaged: "${name}" must be a list of objects.`);
  // Old versions of Grafana saved the copies that a repeat had made.
  return list.filter((item) => !item.repeatPanelId && !item.repeatRowId);
}

export const linksOf = (links: unknown) =>
  [links]
    .flat()
    .map(objectOf)
    .map(({ title, url }) => ({ title: textOf(title), url: textOf(url) }))
    .filter(({ url }) => url);

export function panelOf(json: Json, { x, y, w, h } = objectOf(json.gridPos)): Panel & Json {
  const width = within(w, 1, COLUMNS, 12);
  const gridPos = { x: within(x, 0, COLUMNS - width, 0), y: numberOf(y) ?? 0, w: width, h: within(h, 2, 100, 8) };
  return {
    ...json,
    type: textOf(json.type),
    title: textOf(json.title),
    description: textOf(json.description),
    links: linksOf(json.links),
    gridPos,
  };
}

export const byPosition = ({ gridPos: a }: Panel, { gridPos: b }: Panel) => a.y - b.y || a.x - b.x;
