import { byPosition, isObject, linksOf, listOf, objectOf, panelOf, ROW_PIXELS, textOf, type Json } from "./json";
import { COLUMNS } from "./layout";
import { readV2 } from "./readV2";
import { numberOf, own, type LinkSpec, type Panel, type Row, type VariableSpec } from "./schema";

export interface Dashboard {
  title: string;
  rows: Row[];
  variables: VariableSpec[];
  links: LinkSpec[];
  /** For each link to other dashboards, the tags that they must have. */
  linkedTags: unknown[][];
  from: string;
  to: string;
  refresh: string;
  timezone: string;
  /** 0 is Sunday. */
  weekStart?: number;
  /** How long before the present a range ends that ends `now`. */
  nowDelay: string;
}

function panelsOf(parent: Json) {
  const list = listOf(parent, "panels");
  const panels = list.map((json) => panelOf(json));
  return list.every(({ gridPos }) => gridPos) ? panels.sort(byPosition) : panels;
}

/** A collapsed row contains its panels. Those of an open row follow it. */
function rowsOf(json: Json): Row[] {
  const rows: Row[] = [{ isCollapsed: false, panels: [] }];
  for (const panel of panelsOf(json)) {
    if (panel.type !== "row") rows.at(-1)?.panels.push(panel);
    else rows.push({ title: panel.title, isCollapsed: panel.collapsed === true, repeat: panel.repeat, panels: panelsOf(panel) });
  }
  return rows;
}

/** Before schema version 16, panels flowed through rows of 12 columns, and heights were pixels. */
function flowingRow(row: Json): Row {
  let end = 0;
  const panels = listOf(row, "panels").map((json) => {
    const w = Math.floor((numberOf(json.span) || 4) * 2);
    const x = end + w > COLUMNS ? 0 : end;
    end = x + w;
    return panelOf(json, { x, w, h: Math.max(3, Math.ceil((numberOf(json.height) ?? numberOf(row.height) ?? 250) / ROW_PIXELS)) });
  });
  const title = row.showTitle || row.collapse ? textOf(row.title) : undefined;
  return { title, isCollapsed: row.collapse === true, repeat: textOf(row.repeat), panels };
}

/** An export for sharing has inputs, which Grafana asks for on import. They become hidden variables with their defaults. */
function variablesOf(json: Json): VariableSpec[] {
  const inputs = listOf(json, "__inputs").map(({ name, type, pluginId, value }): Json => ({ name, type, query: pluginId ?? value }));
  const specs = [...inputs, ...listOf(objectOf(json.templating), "list")].map((spec) => ({
    ...spec,
    name: textOf(spec.name),
    type: textOf(spec.type),
    label: textOf(spec.label),
  }));
  return [...new Map(specs.map((spec) => [spec.name, spec])).values()];
}

function classicRows(json: Json): Row[] {
  if (!json.panels && !json.rows) throw new Error('This is not a Grafana dashboard: it has neither "panels" nor "rows".');
  const library = Object.values(json.__elements ?? {}).map(objectOf);
  const withModel = (panel: Panel) => {
    const model = panel.libraryPanel && library.find(({ uid }) => uid === objectOf(panel.libraryPanel).uid)?.model;
    return isObject(model) ? panelOf(model, { ...panel.gridPos }) : panel;
  };
  const rows = [...rowsOf(json), ...listOf(json, "rows").map(flowingRow)];
  return rows.filter(({ title, panels }) => title || panels.length > 0).map((row) => ({ ...row, panels: row.panels.map(withModel) }));
}

/** Reads a dashboard of any schema version, alone or in the envelope of Grafana's API. */
export function readDashboard(file: unknown): Dashboard {
  const model = objectOf(objectOf(file).dashboard ?? objectOf(file).spec ?? file);
  const { rows, settings: json } = model.elements ? readV2(model) : { rows: classicRows(model), settings: model };
  const time = objectOf(json.time);
  return {
    title: textOf(json.title),
    rows,
    variables: variablesOf(json),
    links: linksOf(json.links),
    linkedTags: listOf(json, "links")
      .filter(({ type }) => type === "dashboards")
      .map(({ tags }) => [tags ?? []].flat()),
    from: textOf(time.from) || "now-6h",
    to: textOf(time.to) || "now",
    refresh: textOf(json.refresh),
    timezone: textOf(json.timezone),
    weekStart: own({ sunday: 0, saturday: 6 }, textOf(json.weekStart)),
    nowDelay: textOf(objectOf(json.timepicker).nowDelay),
  };
}
