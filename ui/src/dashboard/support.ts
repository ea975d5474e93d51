/**
 * Applies `support.json`, which the server also applies to uploads.
 *
 * A rule lists the values that are supported at its paths in a classic panel. The segments of a path are:
 *
 * - `name`: that member, or each of its items if it is a list. Null is skipped.
 * - `*`: all members.
 * - `name=a|b` and `name!=a|b`: keeps the objects whose member has, or does not have, one of these values.
 */
import { objectOf } from "./json";
import { Unsupported, type Panel } from "./schema";
import support from "./support.json" with { type: "json" };

export { support };

const wordOf = (value: unknown) => (value && typeof value === "object" ? "object" : String(value ?? null));

function follow(values: unknown[], segment: string): unknown[] {
  const objects = values.map(objectOf);
  const [key = "", operator, names = ""] = segment.split(/(!?=)/);
  if (operator) return objects.filter((object) => names.split("|").includes(wordOf(object[key])) === (operator === "="));
  return objects.flatMap((object) => (key === "*" ? Object.values(object) : (object[key] ?? []))).filter((value) => value !== null);
}

/** Fails if a panel needs an unsupported feature, whatever its queries return. */
export function requireSupported(panel: Panel) {
  if (panel.libraryPanel && !panel.targets) throw new Unsupported(`Grafana's library panel "${panel.libraryPanel.name ?? panel.title}"`);
  for (const { feature, paths, supported } of support.rules) {
    const words = paths.flatMap((path) => path.split("/").reduce(follow, [panel])).map(wordOf);
    const word = words.find((one) => !supported.split(" ").includes(one));
    if (word !== undefined) throw new Unsupported(feature.replace("{}", () => `"${word}"`));
  }
}
