// The version is pinned, because 0.0.4 fails in strict mode.
import diff3Merge from "diff3";
import onp from "diff3/onp.js";

export type Choice = "mine" | "theirs" | "both";

/** A part that both sides have changed, in different ways. */
export interface Conflict {
  /** The name of the field. Empty if the whole value is one text. */
  field: string;
  mine: string;
  theirs: string;
  /** Whether these are lines of a text, so that both can stay. */
  isLines: boolean;
}

type Parts = Map<string, unknown>;

const isSame = (one: unknown, other: unknown) => JSON.stringify(one) === JSON.stringify(other);
const isObject = (value: unknown): value is object => typeof value === "object" && value !== null;
const textOf = (value: unknown): string => (isObject(value) ? Object.values(value).map(textOf).join("\n") : String(value ?? ""));

/** The items of a list are told apart by their names. */
function partsOf(value: object): Parts {
  if (!Array.isArray(value)) return new Map(Object.entries(value));
  const parts: Parts = new Map();
  for (const [index, item] of (value as { name: string }[]).entries())
    parts.set(parts.has(item.name) ? `${item.name} ${index}` : item.name, item);
  return parts;
}

/** Combines the changes that two sides have made to `base`: objects by field, and texts by line. `choices[i]` decides conflict `i`. */
export function merge<T>(mine: T, base: T, theirs: T, choices: (Choice | undefined)[] = []): { value: T; conflicts: Conflict[] } {
  const conflicts: Conflict[] = [];
  const decide = (conflict: Conflict) => choices[conflicts.push(conflict) - 1] ?? "mine";
  const mergeLines = (field: string, ...[own = "", old = "", other = ""]: string[]) => {
    const regions = diff3Merge(own.split("\n"), old.split("\n"), other.split("\n"));
    return regions
      .flatMap(({ ok = [], conflict }) => {
        if (!conflict) return ok;
        const choice = decide({ field, mine: conflict.a.join("\n"), theirs: conflict.b.join("\n"), isLines: true });
        return [...(choice === "mine" ? [] : conflict.b), ...(choice === "theirs" ? [] : conflict.a)];
      })
      .join("\n");
  };
  const combine = (field: string, own: unknown, old: unknown, other: unknown): unknown => {
    if (isSame(own, old)) return other;
    if (isSame(other, old) || isSame(other, own)) return own;
    if (isObject(own) && isObject(other)) {
      const [a, o, b] = [partsOf(own), partsOf(isObject(old) ? old : {}), partsOf(other)];
      const names = [...new Set([...a.keys(), ...b.keys()])];
      const parts = names
        .map((name) => [name, combine(name, a.get(name), o.get(name), b.get(name))])
        .filter(([, part]) => part !== undefined);
      return Array.isArray(own) ? parts.map(([, part]) => part) : Object.fromEntries(parts);
    }
    if (typeof own === "string" && typeof other === "string" && (own + other).includes("\n"))
      return mergeLines(field, own, textOf(old), other);
    return decide({ field, mine: textOf(own), theirs: textOf(other), isLines: false }) === "mine" ? own : other;
  };
  return { value: combine("", mine, base, theirs) as T, conflicts };
}

/** Returns the lines that differ, after `-` or `+`, with a blank line between the places. */
export function changesOf(before: string, after: string): string {
  const comparison = onp(before.split("\n"), after.split("\n"));
  comparison.compose();
  const lines = comparison.getses().map(({ elem, t }) => (t === 0 ? "\n" : `${t < 0 ? "-" : "+"} ${elem}\n`));
  return lines
    .join("")
    .replace(/\n{3,}/g, "\n\n")
    .trim();
}
