/** Generates dashboards and query results for the viewer. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Range, Sample } from "../src/api/prometheus";
import type { Panel } from "../src/dashboard/schema";
import { timesOf } from "../src/graph/lines";

/** Repeats its sequence for the same seed. */
export class SeededRandom {
  constructor(private state: number) {}

  below(limit: number): number {
    this.state = (Math.imul(this.state, 1664525) + 1013904223) >>> 0;
    return Math.floor((this.state / 2 ** 32) * limit);
  }

  pick<T>(items: readonly T[]): T {
    return items[this.below(items.length)] as T;
  }
}

export const SHAPES = ["complete", "gaps", "ended", "late", "burst", "some NaN", "only NaN", "none"] as const;
export type SeriesShape = (typeof SHAPES)[number];

export function samplesOf(shape: SeriesShape, range: Range, random: SeededRandom): Sample[] {
  const times = timesOf(range);
  const edge = 2 + random.below(times.length - 4);
  const scale = random.pick([0.013, 1, 11, 3571, 1.7e9]);
  return times.flatMap((time, index): Sample[] => {
    const isChosen = random.below(3) === 0;
    const absent: Partial<Record<SeriesShape, boolean>> = {
      gaps: isChosen,
      ended: index > edge,
      late: index < edge,
      burst: Math.abs(index - edge) > 1,
      none: true,
    };
    const isNumber = shape !== "only NaN" && !(shape === "some NaN" && isChosen);
    return absent[shape] ? [] : [[time, isNumber ? String(random.below(10) * scale) : "NaN"]];
  });
}

export function conformanceDashboards(): object[] {
  const directory = join(process.env.FLOTILLA_CONFORMANCE ?? "", "dashboards");
  return readdirSync(directory)
    .sort()
    .map((name) => JSON.parse(readFileSync(join(directory, name), "utf8")) as object);
}

export const resource = (kind: string, spec: object, group?: string) => ({ kind, group, spec });

/** Writes a classic panel in the V2 schema, or in its first version. */
export function elementOf(panel: Partial<Panel>, version: "v2" | "v2alpha1" = "v2") {
  const { title, type = "", options, fieldConfig, targets = [], transformations = [], interval, maxDataPoints, timeFrom } = panel;
  const plugin = (kind: string, name: string, spec: object) => (version === "v2" ? resource(kind, spec, name) : resource(name, spec));
  const queries = targets.map(({ refId, hide, datasource, ...spec }) => {
    const source = (typeof datasource === "object" && datasource?.type) || "prometheus";
    return resource("PanelQuery", { refId, hidden: hide, query: plugin("DataQuery", source, spec) });
  });
  const data = resource("QueryGroup", {
    queries,
    queryOptions: { interval, maxDataPoints, timeFrom },
    transformations: transformations.map(({ id, ...spec }) => plugin("Transformation", id, spec)),
  });
  return resource("Panel", { title, data, vizConfig: plugin("VizConfig", type, { options, fieldConfig }) });
}

export const gridOf = (names: string[], item = {}) =>
  resource("GridLayout", { items: names.map((name) => resource("GridLayoutItem", { element: { name }, width: 12, height: 4, ...item })) });
export const rowsOf = (...rows: object[]) => resource("RowsLayout", { rows: rows.map((row) => resource("RowsLayoutRow", row)) });
export const tabsOf = (...tabs: object[]) => resource("TabsLayout", { tabs: tabs.map((tab) => resource("TabsLayoutTab", tab)) });
