import { formatDuration } from "../lib/format";
import { sorted } from "../lib/sort";
import {
  ALL,
  interpolate,
  optionOf,
  referencesOf,
  withAliases,
  withoutDeferred,
  type Option,
  type Scope,
  type Selection,
} from "./interpolate";
import { fitRateInterval, type MeasureInterval } from "./rateInterval";
import { requirePrometheus, withTimeVariables, type Timing } from "./requests";
import { own, regexOf, Unsupported, type VariableSpec } from "./schema";
import { intervalOf, parseInterval } from "./time";

export interface Variable extends Selection {
  spec: VariableSpec;
  options: Option[];
  /** The selection as the address holds it. */
  keys: string[];
}

export interface Inputs {
  timing: Timing;
  /** The values in the address. They hold even if they are not among the options, so that a link never shows another host. */
  chosen: Map<string, string[]>;
  /** The variable that the user has just changed. Those that depend on it give up values that are no longer among their options. */
  changed?: string;
  /** Runs a variable query such as `label_values(up, job)`. */
  lookUp: (query: string) => Promise<string[]>;
  measureInterval?: MeasureInterval;
}

const AUTO = "$__auto";

const queryOf = ({ query }: VariableSpec) => String((typeof query === "object" ? query?.query : query) ?? "");

function customOptions(list: string): Option[] {
  return list.split(/(?<!\\),/).flatMap((item) => {
    const plain = item.replaceAll("\\,", ",").trim();
    const [, text = plain, value = plain] = /^(.+?)\s+:\s+(.+)$/.exec(plain) ?? [];
    return plain ? [{ text, value }] : [];
  });
}

function extracted(text: string, regex: RegExp): Option[] {
  const matches = regex.global ? [...text.matchAll(regex)] : [regex.exec(text)].filter((match) => match !== null);
  const named = (name: string) => matches.find(({ groups }) => groups?.[name])?.groups?.[name];
  const value = named("value") ?? named("text");
  return value ? [{ text: named("text") ?? value, value }] : matches.map((match) => optionOf(match[1] ?? text));
}

/** Odd orders ascend and even ones descend: 1 and 2 by characters, 3 and 4 by number, 5 and 6 without case, 7 and 8 naturally. */
function ordered(options: Option[], order = 0): Option[] {
  if (!order) return options;
  const key = ({ text }: Option) => (order <= 2 ? text : order <= 4 ? Number(/\d+/.exec(text)?.[0] ?? -1) : text.toLowerCase());
  const ascending = order > 6 ? sorted(options, key) : options.toSorted((a, b) => Number(key(a) > key(b)) - Number(key(a) < key(b)));
  return order % 2 === 0 ? ascending.reverse() : ascending;
}

async function optionsOf(spec: VariableSpec, scope: Scope, { lookUp, measureInterval }: Inputs): Promise<Option[]> {
  const query = queryOf(spec);
  if (referencesOf(`${query} ${spec.regex}`).some((name) => spec.repeats?.includes(name)))
    throw new Unsupported("a variable that differs between the copies of a row or tab");
  switch (spec.type) {
    case "constant":
    case "textbox":
    case "datasource":
      return [optionOf(interpolate(query, withoutDeferred(scope)))];
    case "switch":
      return [
        { text: "Off", value: String(spec.options?.[1]?.value ?? false) },
        { text: "On", value: String(spec.options?.[0]?.value ?? true) },
      ];
    case "custom":
      if (spec.valuesFormat === "json") throw new Unsupported("custom values in JSON");
      return customOptions(interpolate(query, withoutDeferred(scope)));
    case "interval":
      return [...(spec.auto ? [{ text: "auto", value: AUTO }] : []), ...customOptions(query)];
    case "adhoc":
      return [];
    case "query": {
      requirePrometheus(spec.datasource, scope);
      const texts = query.trim() ? await lookUp((await fitRateInterval(query, scope, measureInterval)).trim()) : [];
      const regex = spec.regex && regexOf(interpolate(spec.regex, scope, "regex"));
      const options = regex ? texts.flatMap((text) => extracted(text, regex)) : texts.map(optionOf);
      const fixed = (spec.staticOptions ?? []).map(({ text, value = "" }) => ({ text: String(text || value), value: String(value) }));
      if (spec.staticOptionsOrder === "sorted") return ordered([...fixed, ...options], spec.sort);
      return spec.staticOptionsOrder === "after" ? [...ordered(options, spec.sort), ...fixed] : [...fixed, ...ordered(options, spec.sort)];
    }
    default:
      throw new Unsupported(`the variable type "${spec.type}"`);
  }
}

function select(spec: VariableSpec, found: Option[], { chosen, timing }: Inputs, isAffected: boolean): Variable {
  const byValue = new Map(found.map((option) => [option.value, option]));
  const options = [...byValue.values()];
  if (spec.type === "constant" || spec.type === "datasource") return { spec, options, keys: [], selected: options };
  const given = chosen.get(spec.name);
  const wanted = (given ?? [spec.current?.value ?? []].flat().map(String)).map((key) =>
    key.startsWith(AUTO) ? AUTO : key === "All" && spec.includeAll && !byValue.has(key) ? ALL : key,
  );
  const isFree = spec.type === "textbox" || (given && !isAffected);
  let keys = wanted.filter((key) => (key === ALL ? spec.includeAll : isFree || byValue.has(key))).slice(0, spec.multi ? undefined : 1);
  if (keys.length === 0) keys = spec.includeAll ? [ALL] : options.slice(0, 1).map(({ value }) => value);
  const automatic = () => formatDuration(Math.max(intervalOf(timing, spec.auto_count || 30), parseInterval(spec.auto_min ?? "10s") ?? 0));
  const isAll = keys.includes(ALL);
  const selected = isAll ? options : keys.map((key) => (key === AUTO ? optionOf(automatic()) : (byValue.get(key) ?? optionOf(key))));
  return { spec, options, keys: isAll ? [ALL] : keys, selected, isAll, allValue: spec.allValue, isPattern: spec.multi || spec.includeAll };
}

/** Loads the options of each variable after those of the variables that it uses, and selects its values. */
export async function resolveVariables(specs: VariableSpec[], inputs: Inputs): Promise<Map<string, Variable>> {
  const { timing, changed } = inputs;
  const step = Math.max(intervalOf(timing, 300), timing.scrapeInterval);
  const [done, affected] = [new Map<string, Variable>(), new Set([changed])];
  const failed = (spec: VariableSpec, error: Error): Variable => ({ spec, options: [], keys: [], selected: [], error });
  const uses = (spec: VariableSpec) => {
    const namesIn = (text: string) => referencesOf(text).map((name) => own(spec.aliases, name) ?? name);
    const names = new Set(namesIn(`${queryOf(spec)} ${spec.regex} ${JSON.stringify(spec.datasource)}`));
    // The loop also visits the names that it adds.
    for (const name of names) {
      const used = done.get(name);
      if (used?.isAll) for (const inner of namesIn(String(used.allValue))) names.add(inner);
    }
    return [...names].filter((name) => name !== spec.name);
  };
  for (;;) {
    const waiting = new Set(specs.map(({ name }) => name).filter((name) => !done.has(name)));
    const ready = specs.filter((spec) => waiting.has(spec.name) && !uses(spec).some((name) => waiting.has(name)));
    if (ready.length === 0) break;
    const scope = withTimeVariables(done, timing, step, timing.scrapeInterval);
    const resolve = async (spec: VariableSpec) => {
      const isAffected = uses(spec).some((name) => affected.has(name));
      if (isAffected) affected.add(spec.name);
      return select(spec, await optionsOf(spec, withAliases(scope, spec.aliases), inputs), inputs, isAffected);
    };
    await Promise.all(ready.map(async (spec) => done.set(spec.name, await resolve(spec).catch((error: Error) => failed(spec, error)))));
  }
  return new Map(specs.map((spec) => [spec.name, done.get(spec.name) ?? failed(spec, new Error("Its definition is circular."))]));
}
