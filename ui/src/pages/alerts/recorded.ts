import { LanguageType, promQLLanguage } from "@prometheus-io/codemirror-promql";

export interface CheckedRule {
  type: "alerting" | "recording";
  name: string;
  query: string;
  /** The rule's `for`, in seconds. */
  duration: number;
  labels?: Record<string, string>;
}

const { parser } = promQLLanguage(LanguageType.PromQL);
/** Each use of a recording rule repeats its expression, so a chain of them can grow exponentially. */
const CHARACTERS_MAX = 20_000;

const withLabels = (query: string, labels: Record<string, string> = {}) =>
  Object.entries(labels).reduce(
    (inner, [name, value]) => `label_replace(${inner}, ${JSON.stringify(name)}, ${JSON.stringify(value.replaceAll("$", "$$$$"))}, "", "")`,
    `(${query}\n)`,
  );

/**
 * Replaces the metrics that `group` records with their expressions, because a new or changed rule has no samples of the past. `unresolved`
 * names those that stay, such as a selector with matchers.
 */
export function resolveRecorded(rule: CheckedRule, group: CheckedRule[]): { query: string; unresolved: string[] } {
  const [text, earlier, unresolved] = [rule.query, group.slice(0, group.indexOf(rule)), new Set<string>()];
  let [query, copied] = ["", 0];
  parser.parse(text).iterate({
    enter: ({ name: kind, node }) => {
      const identifier = kind === "VectorSelector" && node.getChild("Identifier");
      const name = identifier ? text.slice(identifier.from, identifier.to) : "";
      const sources = group.filter((other) => other.type === "recording" && other.name === name);
      const [source] = sources;
      if (!source) return;
      const isPlain = text.slice(node.from, node.to) === name && sources.length === 1 && earlier.includes(source);
      const inner = isPlain && !/^(Offset|StepInvariant)/.test(node.parent?.name ?? "") && resolveRecorded(source, group);
      if (!inner || query.length + inner.query.length > CHARACTERS_MAX) return void unresolved.add(name);
      inner.unresolved.forEach((other) => unresolved.add(other));
      // A range becomes a subquery.
      const range = node.parent?.name === "MatrixSelector" ? text.slice(node.to, node.parent.to) : "";
      query += text.slice(copied, node.from) + withLabels(inner.query, source.labels) + range.replace(/]$/, ":]");
      copied = node.to + range.length;
    },
  });
  return { query: query + text.slice(copied), unresolved: [...unresolved] };
}
