import { supported, type VariableAliases } from "./schema";

export interface Option {
  text: string;
  value: string;
}

export interface Selection {
  /** For All, every option. */
  selected: Option[];
  isAll?: boolean;
  /** Stands for All instead of the options, and is never escaped. It can name other variables. */
  allValue?: string | null;
  /** Whether the variable allows several values, so that queries use it as a regular expression. */
  isPattern?: boolean;
  /** The value that this copy of a repeated row or panel is for. */
  repeatedFor?: string;
  /** The unique name of a variable that is in the scope under another name. */
  aliasOf?: string;
  error?: Error;
}

export type Scope = ReadonlyMap<string, Selection>;

export const ALL = "$__all";

/** All values that name each other can grow exponentially. */
const EXPANSION_CHARS_MAX = 4_000_000;
const EXPANSIONS_MAX = 1000;

const REFERENCE = /\$(\w+)|\$\{([^:{}]+)(?::([^{}]+))?\}|\[\[(\w+)(?::(\w+))?\]\]/g;
export const STRING_OR_COMMENT = /("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`|#.*)/;

export const referencesOf = (text: string) => [...text.matchAll(REFERENCE)].map((match) => match[1] ?? match[2] ?? match[4] ?? "");

/** These differ between queries, so the value of a variable keeps its references to them until a query uses it. */
const DEFERRED_NAMES = ["__rate_interval", "__rate_interval_ms"];

export const withoutDeferred = (scope: Scope): Scope => new Map([...scope].filter(([name]) => !DEFERRED_NAMES.includes(name)));

const interpolateDeferred = (text: string, scope: Scope) =>
  text.replace(REFERENCE, (whole) =>
    referencesOf(whole).some((name) => DEFERRED_NAMES.includes(name)) ? interpolate(whole, scope) : whole,
  );

export const optionOf = (value: string): Option => ({ text: value, value });

export const withValues = (scope: Scope, values: Record<string, string | number>): Scope =>
  new Map([
    ...scope,
    ...Object.entries(values).map(([name, value]): [string, Selection] => [name, { selected: [optionOf(String(value))] }]),
  ]);

export const timeZoneIn = (scope: Scope) => scope.get("__timezone")?.selected[0]?.value;

/** Adds the variables of a row or tab. One that an enclosing row has added stays, because a repeat may have narrowed it. */
export function withAliases(scope: Scope, aliases: VariableAliases = {}): Scope {
  const added = Object.entries(aliases).flatMap(([local, name]) => {
    const selection = scope.get(name);
    return selection && scope.get(local)?.aliasOf !== name ? [[local, { ...selection, aliasOf: name }] as const] : [];
  });
  return added.length > 0 ? new Map([...scope, ...added]) : scope;
}

function alternatives(values: string[]): string {
  const pattern = values.map((value) => value.replace(/[\\^$*+?.()|[\]{}]/g, "\\$&")).join("|");
  return values.length > 1 ? `(${pattern})` : pattern;
}

const FORMATS: Record<string, (values: string[]) => string> = {
  raw: (values) => values.join(","),
  csv: (values) => values.join(","),
  pipe: (values) => values.join("|"),
  regex: alternatives,
  glob: (values) => (values.length > 1 ? `{${values.join(",")}}` : values.join("")),
  json: (values) => JSON.stringify(values.length === 1 ? values[0] : values),
  doublequote: (values) => values.map((value) => JSON.stringify(value)).join(","),
  singlequote: (values) => values.map((value) => `'${value.replaceAll("'", "\\'")}'`).join(","),
  percentencode: (values) => encodeURIComponent(values.join(",")),
};

function formatted(name: string, { selected, isAll, allValue, error }: Selection, format: string): string {
  if (error) throw new Error(`Variable ${name}: ${error.message}`);
  const values = selected.map(({ value }) => value);
  if (format === "text") return isAll ? "All" : selected.map(({ text }) => text).join(" + ");
  if (format === "queryparam") return new URLSearchParams((isAll ? [ALL] : values).map((value) => [`var-${name}`, value])).toString();
  return (isAll && allValue) || supported(FORMATS, format, "variable format")(values);
}

type VariableWriter = (name: string, selection: Selection, format?: string) => string | undefined;

/**
 * Replaces references, including those within a custom All value.
 * Unknown names stay as they are, because `$1` and `${name}` also refer to the groups of `label_replace`.
 */
function replace(text: string, scope: Scope, write: VariableWriter): string {
  let chars = 0;
  let expansions = 0;
  const expand = (part: string, outer: string[]): string =>
    part.replace(REFERENCE, (whole, ...groups: (string | undefined)[]) => {
      const name = groups[0] ?? groups[1] ?? groups[3] ?? "";
      const selection = scope.get(name);
      if (!selection) return whole;
      const fail = (message: string) => write(name, { ...selection, error: new Error(message) }) ?? whole;
      if (outer.includes(name)) return fail("Its All value is circular.");
      if (outer.length > 0 && (++expansions > EXPANSIONS_MAX || chars > EXPANSION_CHARS_MAX)) return fail("Its All value is too long.");
      const written = write(name, selection, groups[2] ?? groups[4]) ?? whole;
      chars += written.length;
      return selection.isAll && written === selection.allValue ? expand(String(written), [...outer, name]) : written;
    });
  return expand(text, []);
}

/** Replaces the variables of a setting. Fails if one of them has failed. */
export const interpolate = (text: string, scope: Scope, fallback = "raw") =>
  replace(text, scope, (name, selection, format) => formatted(name, selection, format ?? fallback));

/** Replaces the variables of a title, text or link, and leaves those that cannot be replaced. */
export const interpolateText = (text: string, scope: Scope, fallback = "text") =>
  replace(text, scope, (name, selection, format) => {
    try {
      return formatted(name, selection, format ?? fallback);
    } catch {
      return undefined;
    }
  });

/** Replaces the variables of Markdown or HTML. Unless it has the format `raw`, a value such as `<none>` does not become a tag. */
export function interpolateMarkup(text: string, scope: Scope, mode = "markdown"): string {
  if (mode !== "markdown" && mode !== "html") return interpolateText(text, scope);
  const escaped = (reference: string) => {
    const value = interpolateText(reference, scope);
    return reference.includes(":raw") ? value : value.replace(/[<>"]/g, (character) => `&#${character.charCodeAt(0)};`);
  };
  // Markdown escapes code by itself.
  const parts = mode === "html" ? [text] : text.split(/(```[^]*?```|`[^`]*`)/);
  return parts.map((part, index) => (index % 2 === 1 ? interpolateText(part, scope) : part.replace(REFERENCE, escaped))).join("");
}

/** Replaces the variables of PromQL. Within a string, a value is escaped so that it cannot end the string. */
export function interpolateQuery(query: string, scope: Scope): string {
  const parts = query.split(STRING_OR_COMMENT).map((part, index) => {
    const quote = index % 2 === 1 ? part.charAt(0) : "";
    if (quote === "#") return part;
    return replace(part, scope, (name, selection, format) => {
      const isPattern = selection.isPattern && (quote !== "" || selection.selected.length > 1);
      const text = formatted(name, selection, format ?? (isPattern ? "regex" : "raw"));
      if (quote === "") return interpolateDeferred(text, scope);
      const isVerbatim = (format && format !== "regex") || (selection.isAll && selection.allValue) || quote === "`";
      return isVerbatim ? text : text.replaceAll("\\", "\\\\").replaceAll(quote, `\\${quote}`).replaceAll("\n", "\\n");
    });
  });
  return parts.join("");
}
