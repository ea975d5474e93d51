import type { Labels } from "../../lib/format";
import type { Matcher } from "./types";

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
const item = (bareValue: string, separator: string) =>
  new RegExp(String.raw`\s*(${QUOTED}|[^\s=!~,"{}]+)(?:\s*(=~|!~|!=|=)\s*(${QUOTED}|${bareValue}))?${separator}`, "gys");
/** As in Alertmanager, only commas separate matchers, and a value without quotes can contain spaces. */
const LIST_ITEM = item(`[^,"]*?`, String.raw`\s*(?:,|$)`);
const SEARCH_ITEM = item(String.raw`[^\s,"]*`, String.raw`(?:\s*,|\s+|$)`);

const CLASSIC_NAME = /^[a-zA-Z_:][\w:]*$/;
const CLASSIC_ESCAPE = /\\["\\n]/g;
const GO_ESCAPE = /\\["\\abfnrtv]|\\u[\da-fA-F]{4}|\\U00(?:0[\da-fA-F]|10)[\da-fA-F]{4}|(?:\\x[\da-fA-F]{2}|\\[0-3][0-7]{2})+/g;
const CONTROLS: Record<string, string> = { a: "\x07", b: "\b", f: "\f", n: "\n", r: "\r", t: "\t", v: "\v" };

function unescape(sequence: string): string {
  const letter = sequence.charAt(1);
  if (sequence.length === 2) return CONTROLS[letter] ?? letter;
  if (letter === "u" || letter === "U") return String.fromCodePoint(parseInt(sequence.slice(2), 16));
  const bytes = sequence.split("\\").slice(1);
  return new TextDecoder().decode(
    Uint8Array.from(bytes, (byte) => (byte.startsWith("x") ? parseInt(byte.slice(1), 16) : parseInt(byte, 8))),
  );
}

/** Matchers, and the words that stand between them without an operator. */
export interface Search {
  matchers: Matcher[];
  words: string[];
}

/**
 * Alertmanager uses its classic syntax if all names allow it, and Go's escape sequences otherwise. A backslash that starts no escape
 * sequence stays, so `\d` works in regular expressions.
 */
function parse(text: string, pattern: RegExp): Search | undefined {
  const list = (/^\s*\{(.*)\}\s*$/s.exec(text)?.[1] ?? text).trim();
  const found = [...list.matchAll(pattern)];
  if (found.map(([whole]) => whole).join("") !== list) return undefined;
  const isClassic = found.every(([, name = "", operator]) => !operator || CLASSIC_NAME.test(name));
  const unquote = (word: string) => word.replace(/^"(.*)"$/s, "$1").replace(isClassic ? CLASSIC_ESCAPE : GO_ESCAPE, unescape);
  return {
    words: found.flatMap(([, word = "", operator]) => (operator ? [] : unquote(word))),
    matchers: found.flatMap(([, name = "", operator, value = ""]) =>
      operator ? { name: unquote(name), value: unquote(value), isRegex: operator.endsWith("~"), isEqual: operator.startsWith("=") } : [],
    ),
  };
}

/** Parses a filter such as `disk team=db, job=~"node.*"`. Returns undefined if it is invalid. */
export const parseSearch = (text: string) => parse(text, SEARCH_ITEM);

/**
 * Parses a list such as `a="b", c=~"d.*"`. As in amtool, a bare word is the alert's name. As in a filter, spaces can separate
 * matchers. Returns undefined if it is empty or invalid.
 */
export function parseMatchers(text: string): Matcher[] | undefined {
  const search = parseSearch(text);
  const { words = [], matchers = [] } = (search?.words.length === 0 ? search : (parse(text, LIST_ITEM) ?? search)) ?? {};
  const all = [...words.map((word) => equality("alertname", word)), ...matchers];
  return all.length > 0 && words.length <= 1 ? all : undefined;
}

export const equality = (name: string, value: string): Matcher => ({ name, value, isRegex: false, isEqual: true });

export const escapeRegex = (text: string) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

/** Returns the matchers of the alerts that a search selects. Each word is a part of the alert's name, in any case. */
export const alertMatchers = ({ words, matchers }: Search): Matcher[] => [
  ...words.map((word) => ({ name: "alertname", value: `(?i).*${escapeRegex(word)}.*`, isRegex: true })),
  ...matchers,
];

/** Formats a matcher so that Alertmanager reads it back unchanged. The classic syntax has no `\t` or `\r`, and a quoted name rules it out. */
export function formatMatcher({ name, value, isRegex, isEqual = true }: Matcher): string {
  const operator = isRegex ? (isEqual ? "=~" : "!~") : isEqual ? "=" : "!=";
  const quoted = JSON.stringify(value);
  const isClassic = CLASSIC_NAME.test(name) && !quoted.replace(CLASSIC_ESCAPE, "").includes("\\");
  return `${isClassic ? name : JSON.stringify(name)}${operator}${quoted}`;
}

export const formatMatchers = (matchers: Matcher[]) => matchers.map(formatMatcher).join(", ");

export const equalities = (labels: Labels) => Object.entries(labels).map(([name, value]) => equality(name, value));

export const matchersOf = (labels: Labels) => formatMatchers(equalities(labels));

/** A missing label has the empty value. */
export const labelOf = (labels: Labels, name: string) => (Object.hasOwn(labels, name) && labels[name]) || "";

/**
 * Returns a test of a label value, for the lists that the API cannot filter. It uses the browser's regular expressions, so it must not
 * decide what a silence matches. An expression that the browser cannot read hides nothing.
 */
export function valueTest({ value, isRegex, isEqual = true }: Matcher): (candidate: string) => boolean {
  if (!isRegex) return (candidate) => (candidate === value) === isEqual;
  const source = value.replace(/^\(\?i\)/, "");
  try {
    const regex = new RegExp(`^(?:${source})$`, source === value ? "s" : "si");
    return (candidate) => regex.test(candidate) === isEqual;
  } catch {
    return () => true;
  }
}

/** Returns a test of a label set, with the limits of `valueTest`. */
export function labelsTest(matchers: Matcher[]): (labels: Labels) => boolean {
  const tests = matchers.map((matcher) => [matcher.name, valueTest(matcher)] as const);
  return (labels) => tests.every(([name, test]) => test(labelOf(labels, name)));
}

export const hasWords = (words: string[], texts: string[]) =>
  words.every((word) => texts.some((text) => text.toLowerCase().includes(word.toLowerCase())));

export const MATCHERS_HINT = 'Write matchers such as alertname="Down", job=~"node.*".';
