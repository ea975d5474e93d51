/** Reads Grafana's V2 schema, from `v2alpha1` on. Panels and variables become classic ones. */
import { byPosition, listOf, objectOf, panelOf, ROW_PIXELS, textOf, within, type Json } from "./json";
import { COLUMNS } from "./layout";
import { numberOf, own, Unsupported, type ConditionGroup, type Panel, type Row, type VariableAliases } from "./schema";

const VARIABLES_MAX = 1000;
const SORT_ORDERS = ["alphabetical", "numerical", "alphabeticalCaseInsensitive", "natural"].flatMap((key) => [`${key}Asc`, `${key}Desc`]);

/** An automatic grid gets the columns that fit into this width, because steps must not depend on the screen. */
const GRID_PIXELS = 1600;
const COLUMN_PIXELS = { narrow: 192, standard: 448, wide: 768 };
const HEIGHT_PIXELS = { short: 168, standard: 320, tall: 512 };

interface LayoutContext {
  elements: Json;
  /** Collects the variables of the dashboard and of its rows and tabs, by their unique names. */
  variables: Map<string, Json>;
  aliases: VariableAliases;
  /** The variables for which the enclosing rows and tabs are repeated. */
  repeats: string[];
}

const specOf = (resource: unknown) => objectOf(objectOf(resource).spec);

/** Early versions of the schema have the plugin in `kind`. */
const pluginOf = (resource: unknown) => textOf(objectOf(resource).group ?? objectOf(resource).kind);

const datasourceOf = ({ query, datasource }: Json) => ({
  type: pluginOf(query),
  uid: textOf(objectOf(objectOf(query).datasource).name ?? objectOf(datasource).uid),
});

function conditionsOf({ conditionalRendering }: Json): ConditionGroup {
  const group = specOf(conditionalRendering);
  const items = listOf(group, "items").map((item) => {
    const { variable, operator, value } = specOf(item);
    return { kind: textOf(item.kind), variable: textOf(variable), operator: textOf(operator), value: String(value) };
  });
  return { hides: group.visibility === "hide", needsAll: group.condition !== "or", items };
}

function classicPanel(element: Json): Json {
  const { data, vizConfig, ...common } = specOf(element);
  if (element.kind === "LibraryPanel") return common;
  const group = specOf(data);
  return {
    ...common,
    ...objectOf(group.queryOptions),
    ...specOf(vizConfig),
    type: pluginOf(vizConfig),
    targets: listOf(group, "queries")
      .map(specOf)
      .map((one) => ({ ...specOf(one.query), refId: one.refId, hide: one.hidden, datasource: datasourceOf(one) })),
    transformations: listOf(group, "transformations").map((one) => ({ id: pluginOf(one), ...specOf(one) })),
  };
}

function classicVariable(resource: Json): Json {
  const spec = specOf(resource);
  const type = textOf(resource.kind)
    .replace(/Variable$/, "")
    .toLowerCase();
  const query = specOf(spec.query);
  const byType: Record<string, Json> = {
    query: { query: query.__legacyStringValue ?? query.query, datasource: datasourceOf(spec) },
    datasource: { query: spec.pluginId },
    text: { type: "textbox" },
    switch: { current: { value: spec.current }, options: [{ value: spec.enabledValue }, { value: spec.disabledValue }] },
  };
  const hide = own({ hideLabel: 1, hideVariable: 2 }, textOf(spec.hide));
  return { ...spec, type, hide, sort: SORT_ORDERS.indexOf(textOf(spec.sort)) + 1, ...own(byType, type) };
}

/** Adds the variables of a dashboard, row or tab. A name that is taken gets a suffix, as in `host-2`. */
function declareVariables(owner: Json, { variables, aliases: outer, repeats }: LayoutContext) {
  const declared = listOf(owner, "variables").map(classicVariable);
  if (variables.size + declared.length > VARIABLES_MAX) throw new Unsupported(`more than ${VARIABLES_MAX} variables`);
  const aliases = declared.length > 0 ? { ...outer } : outer;
  const names = declared.map((variable) => {
    const local = textOf(variable.name);
    let name = local;
    for (let number = 2; variables.has(name); number++) name = `${local}-${number}`;
    if (name !== local) aliases[local] = name;
    variables.set(name, { ...variable, name, label: variable.label || local, aliases, repeats });
    return name;
  });
  return { aliases, names };
}

function panelOfItem(item: Json, { elements }: LayoutContext): Panel {
  const name = textOf(objectOf(item.element).name);
  const { value, direction, maxPerRow } = objectOf(item.repeat);
  const panel = objectOf(own(elements, name) ?? { title: name, missingElement: name });
  const position = { x: item.x, y: item.y, w: item.width, h: item.height };
  return {
    ...panelOf({ ...panel, repeat: textOf(value), repeatDirection: direction, maxPerRow }, position),
    conditions: conditionsOf(item),
  };
}

function automaticGrid(spec: Json, context: LayoutContext): Row {
  const columnPixels = own(COLUMN_PIXELS, textOf(spec.columnWidthMode)) ?? numberOf(spec.columnWidth) ?? COLUMN_PIXELS.standard;
  const heightPixels = own(HEIGHT_PIXELS, textOf(spec.rowHeightMode)) ?? numberOf(spec.rowHeight) ?? HEIGHT_PIXELS.standard;
  const columns = within(spec.maxColumnCount, 1, within(Math.floor(GRID_PIXELS / columnPixels), 1, COLUMNS, COLUMNS), 3);
  const size = { width: COLUMNS / columns, height: Math.ceil(heightPixels / ROW_PIXELS) };
  return { isCollapsed: false, columns, panels: listOf(spec, "items").map((item) => panelOfItem({ ...specOf(item), ...size }, context)) };
}

function sectionOf(spec: Json, outer: LayoutContext): Row {
  const repeat = textOf(objectOf(spec.repeat).value);
  const context = { ...outer, repeats: repeat ? [...outer.repeats, repeat] : outer.repeats };
  const { aliases, names } = declareVariables(spec, context);
  return {
    title: spec.hideHeader ? undefined : textOf(spec.title),
    isCollapsed: spec.collapse === true,
    repeat,
    conditions: conditionsOf(spec),
    aliases,
    variableNames: names,
    panels: [],
    children: rowsOfLayout(spec.layout, { ...context, aliases }),
  };
}

/** Finds the references to elements at any depth of an unknown layout, and returns them as items of a grid. */
function itemsBelow(value: unknown): Json[] {
  if (typeof value !== "object" || value === null) return [];
  const { kind, element } = objectOf(value);
  if (textOf(objectOf(element).name)) return [{ spec: value }];
  return kind === "ElementReference" ? [{ spec: { element: value } }] : Object.values(value).flatMap(itemsBelow);
}

function rowsOfLayout(layout: unknown, context: LayoutContext): Row[] {
  const kind = textOf(objectOf(layout).kind);
  const specs = (name: string) => listOf(specOf(layout), name).map(specOf);
  switch (kind) {
    case "GridLayout":
      return [
        {
          isCollapsed: false,
          panels: specs("items")
            .map((item) => panelOfItem(item, context))
            .sort(byPosition),
        },
      ];
    case "AutoGridLayout":
      return [automaticGrid(specOf(layout), context)];
    case "RowsLayout":
      return specs("rows").map((row) => sectionOf(row, context));
    case "TabsLayout":
      return specs("tabs").map((tab) => ({ ...sectionOf(tab, context), isTab: true }));
    default:
      if (kind) return [automaticGrid({ items: itemsBelow(layout) }, context)];
      throw new Error('The dashboard is damaged: a "layout" is missing.');
  }
}

/** Returns the rows, and the rest of the dashboard in the classic schema. */
export function readV2(json: Json): { rows: Row[]; settings: Json } {
  const elements = Object.entries(objectOf(json.elements)).map(([name, element]) => [name, classicPanel(objectOf(element))] as const);
  const context: LayoutContext = { elements: Object.fromEntries(elements), variables: new Map(), aliases: {}, repeats: [] };
  declareVariables(json, context);
  const rows = rowsOfLayout(json.layout, context);
  const time = objectOf(json.timeSettings);
  const templating = { list: [...context.variables.values()] };
  return { rows, settings: { ...json, ...time, time, timepicker: time, refresh: time.autoRefresh, templating } };
}
