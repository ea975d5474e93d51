/** What a row is sorted by. Rows with NaN or without a key come last in both directions. */
export type SortKey = number | string | undefined;

const collator = new Intl.Collator("en", { numeric: true });

const isMissing = (key: SortKey) => key === undefined || Number.isNaN(key);

function compare(a: SortKey, b: SortKey, direction: number): number {
  if (isMissing(a) || isMissing(b)) return Number(isMissing(a)) - Number(isMissing(b));
  if (typeof a === "number" && typeof b === "number") return direction * (Number(a > b) - Number(a < b));
  return direction * collator.compare(String(a), String(b));
}

/** Returns a sorted copy. Numbers within texts are compared by value, and equal rows keep their order. */
export function sorted<T>(rows: T[], keyOf: (row: T) => SortKey, isDescending = false): T[] {
  const keyed = rows.map((row) => ({ row, key: keyOf(row) }));
  return keyed.sort((a, b) => compare(a.key, b.key, isDescending ? -1 : 1)).map(({ row }) => row);
}
