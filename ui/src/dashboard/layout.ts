import { isShown } from "./conditions";
import { interpolateText, withAliases, type Scope } from "./interpolate";
import { numberOf, type Panel, type Position, type Row } from "./schema";

export const COLUMNS = 24;
export const REPEATS_MAX = 100;
export const TILES_MAX = 2000;

export interface PlacedPanel {
  key: string;
  panel: Panel;
  scope: Scope;
  position: Position;
}

/** One copy of a row or tab. It has content only while it is open. */
export interface PlacedRow {
  id: string;
  row: Row;
  title?: string;
  isOpen: boolean;
  tiles: PlacedPanel[];
  children: PlacedRow[];
}

/** The position of an item in lines of `across` equal items. */
function cellOf(index: number, across: number) {
  const edge = (column: number) => Math.round((column * COLUMNS) / across);
  const x = edge(index % across);
  return { x, w: edge((index % across) + 1) - x };
}

/** Returns a scope for each selected value of the variable that a row or panel is repeated for. */
export function repeated(name: string | undefined, scope: Scope): Scope[] {
  const variable = name ? scope.get(name) : undefined;
  if (!name || !variable || variable.selected.length === 0) return [scope];
  return variable.selected
    .slice(0, REPEATS_MAX)
    .map((option) => new Map(scope).set(name, { ...variable, selected: [option], isAll: false, repeatedFor: option.value }));
}

/** Repeats the panels of a row, and puts each one directly below the earlier ones in its columns. */
export function place(panels: Panel[], outer: Scope): PlacedPanel[] {
  const bottoms = new Array<number>(COLUMNS).fill(0);
  return panels.flatMap((panel, number) => {
    const scopes = repeated(panel.repeat, outer);
    const across = Math.max(1, Math.min(scopes.length, Math.floor(numberOf(panel.maxPerRow) || 4), COLUMNS));
    return scopes.map((scope, index) => {
      const { x, w } = scopes.length > 1 && panel.repeatDirection !== "v" ? cellOf(index, across) : panel.gridPos;
      const position = { x, y: Math.max(...bottoms.slice(x, x + w)), w, h: panel.gridPos.h };
      bottoms.fill(position.y + position.h, x, x + w);
      return { key: `${number}.${index}`, panel, scope, position };
    });
  });
}

/** Fills the lines of an automatic grid with the tiles whose conditions hold. */
function flow(tiles: PlacedPanel[], columns: number): PlacedPanel[] {
  const shown = tiles.filter(({ panel, scope }) => isShown(panel.conditions, scope));
  const across = Math.min(columns, shown.length);
  return shown.map((tile, index) => {
    const { h } = tile.position;
    return { ...tile, position: { ...cellOf(index, across), y: Math.floor(index / across) * h, h } };
  });
}

/** Lays out the open rows and tabs. `toggled` has the rows that the user has opened or closed, and the chosen tabs. */
export function arrange(topRows: Row[], topScope: Scope, toggled: string[]): { rows: PlacedRow[]; isCut: boolean } {
  let budget = TILES_MAX;
  let isCut = false;
  const exceedsRepeats = ({ repeat }: Row | Panel, scope: Scope) => (scope.get(repeat ?? "")?.selected.length ?? 0) > REPEATS_MAX;
  const visit = (rows: Row[], outer: Scope, prefix: string): PlacedRow[] => {
    const copies = rows.flatMap((row, number) => {
      if (budget < 0) return [];
      const inner = withAliases(outer, row.aliases);
      const scopes = repeated(row.repeat, inner);
      budget -= scopes.length;
      isCut ||= exceedsRepeats(row, inner);
      const all = scopes.map((scope, copy) => ({ row, scope, id: prefix + (copy > 0 ? `${number}.${copy}` : number) }));
      return all.filter(({ scope }) => isShown(row.conditions, scope));
    });
    const tab = copies.find(({ id }) => toggled.includes(id)) ?? copies[0];
    return copies.map(({ row, scope, id }) => {
      const isOpen = row.isTab ? id === tab?.id : row.title === undefined || row.isCollapsed === toggled.includes(id);
      const limit = isOpen ? Math.max(0, budget + 1) : 0;
      const tiles = place(row.panels.slice(0, limit), scope).slice(0, limit);
      budget -= tiles.length;
      isCut ||= tiles.some(({ panel }) => exceedsRepeats(panel, scope));
      const children = isOpen ? visit(row.children ?? [], scope, `${id}_`) : [];
      const title = row.title && interpolateText(row.title, scope);
      return { id, row, title, isOpen, children, tiles: row.columns ? flow(tiles, row.columns) : tiles };
    });
  };
  const rows = visit(topRows, topScope, "");
  return { rows, isCut: isCut || budget < 0 };
}
