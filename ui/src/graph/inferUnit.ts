/** Derives the unit of a query's result from the units of its metrics. Where that is in doubt, the result has no unit. */

import type { SyntaxNode } from "@lezer/common";
import { LanguageType, promQLLanguage } from "@prometheus-io/codemirror-promql";
import { isBaseUnit } from "./units";

interface Quantity {
  /** A base unit, `count` for a number of things, or `timestamp`. */
  base: string;
  isRate?: boolean;
  /** The metric without its suffix, and the unit of its observations if it is a histogram. */
  family?: string;
  observed?: string;
}

/** A number is a literal, and undefined is unknown. */
type Value = Quantity | number | undefined;

/** Returns the unit in the metadata of a metric. */
export type UnitLookup = (name: string) => string | undefined;

const { parser } = promQLLanguage(LanguageType.PromQL);

/** The symbols of OpenTelemetry. */
const SYMBOLS = new Map(
  Object.entries({ By: "bytes", bit: "bits", s: "seconds", ms: "milliseconds", us: "microseconds", ns: "nanoseconds", "%": "percent" }),
);
const PRODUCTS: Record<string, string> = { "ratio 100": "percent", "bytes 8": "bits", "seconds 1000": "milliseconds" };
const EXPRESSION = /(?<!Duration)Expr$|Selector$|^FunctionCall$|^NumberDurationLiteral$/;
const COUNTS = /^(count|count_values|count_over_time|changes|resets)$/;
const RATES = /^(rate|irate|deriv)$/;
const KEEPS_UNIT =
  /^((sum|avg|min|max|stddev|quantile)(_over_time)?|(last|first|mad)_over_time|topk|bottomk|limitk|limit_ratio|abs|ceil|floor|round|clamp.*|i?delta|increase|predict_linear|double_exponential_smoothing|sort.*|label_.*|info|scalar|vector)$/;
/** These take a parameter before their series. */
const PARAMETER_FIRST = /^(quantile|quantile_over_time|topk|bottomk|limitk|limit_ratio|histogram_quantile)$/;

const familyOf = (name: string) => name.replace(/_(total|sum|count|bucket)$/, "");

function ofMetric(name: string, lookup: UnitLookup): Value {
  const family = familyOf(name);
  const declared = lookup(name) || lookup(family) || "";
  const last = /[_.:]([a-z]+)(_per_second)?$/.exec(family)?.[1];
  const observed = [SYMBOLS.get(declared), declared, last === "ms" ? "milliseconds" : last].find((unit) => unit && isBaseUnit(unit));
  if (/_(count|bucket|info)$/.test(name)) return { base: "count", family, observed };
  if (/(timestamp|[_.]time)_seconds$/.test(name)) return { base: "timestamp", family, observed };
  // Recording rules are named level:metric:operations, and the operations can change the unit.
  if (name.includes(":") && observed !== "ratio" && !declared) return undefined;
  if (observed) return { base: observed, isRate: family.endsWith("_per_second"), family, observed };
  return name.endsWith("_total") ? { base: "count", family } : undefined;
}

function operandsOf(node: SyntaxNode | null): SyntaxNode[] {
  const operands = [];
  for (let child = node?.firstChild; child; child = child.nextSibling) if (EXPRESSION.test(child.name)) operands.push(child);
  return operands;
}

function ofCall(name: string, value: Value): Value {
  if (COUNTS.test(name)) return { base: "count" };
  if (name === "time" || name === "timestamp") return { base: "timestamp" };
  if (name === "histogram_fraction") return { base: "ratio" };
  if (KEEPS_UNIT.test(name) || name === "histogram_sum") return value;
  if (typeof value !== "object") return undefined;
  if (RATES.test(name)) return value.isRate || value.base === "timestamp" ? undefined : { ...value, isRate: true };
  if (name === "histogram_count") return { ...value, base: "count" };
  return /^histogram_(quantile|avg|stddev)$/.test(name) && value.observed ? { base: value.observed } : undefined;
}

function divide(left: Quantity, right: Quantity): Value {
  const isSameRate = !left.isRate === !right.isRate;
  if (isSameRate && left.base === right.base) {
    // Errors per request are a share only if one metric counts both.
    return left.base !== "count" || (left.family && left.family === right.family) ? { base: "ratio" } : undefined;
  }
  if (right.base === "count") return isSameRate ? { base: left.base } : left.isRate ? left : undefined;
  return isSameRate && right.base === "seconds" ? { base: left.base, isRate: true } : undefined;
}

function ofBinary(operator: string, left: Value, right: Value): Value {
  if (operator === "And" || operator === "Unless") return left;
  if (/^(Eql|Neq|Gtr|Gte|Lss|Lte)$/.test(operator)) return typeof left === "number" ? right : left;
  if (left === undefined || right === undefined) return undefined;
  const isAdditive = /^(Add|Sub|Or)$/.test(operator);
  if (typeof left === "number" || typeof right === "number") {
    const [quantity, factor] = typeof left === "number" ? [right, left] : [left, right];
    if (typeof quantity === "number") return undefined;
    if (isAdditive || (operator === "Mul" && (factor === 1 || factor === -1))) return quantity;
    const base = operator === "Mul" && PRODUCTS[`${quantity.base} ${factor}`];
    return base ? { base, isRate: quantity.isRate } : undefined;
  }
  if (operator === "Div") return divide(left, right);
  if (operator === "Mul") return right.family?.endsWith("_info") ? left : left.family?.endsWith("_info") ? right : undefined;
  if (!isAdditive || left.base !== right.base || !left.isRate !== !right.isRate) return undefined;
  return operator === "Sub" && left.base === "timestamp" ? { base: "seconds" } : left;
}

function nameOf(selector: SyntaxNode, text: (node?: SyntaxNode | null) => string): string {
  const matchers = selector.getChild("LabelMatchers");
  const named = matchers
    ?.getChildren("UnquotedLabelMatcher")
    .find((matcher) => text(matcher.firstChild) === "__name__" && text(matcher.getChild("MatchOp")) === "=");
  return text(selector.getChild("Identifier")) || text(matchers?.getChild("QuotedLabelName") ?? named?.lastChild).slice(1, -1);
}

/** Returns the unit of a query, or "" if it has none. */
export function inferUnit(query: string, lookup: UnitLookup): string {
  const text = (node?: SyntaxNode | null) => (node ? query.slice(node.from, node.to) : "");
  const visit = (node: SyntaxNode | undefined): Value => {
    if (!node) return undefined;
    if (node.name === "NumberDurationLiteral") return Number(text(node));
    if (node.name === "VectorSelector") return ofMetric(nameOf(node, text), lookup);
    if (node.name === "FunctionCall" || node.name === "AggregateExpr") {
      const name = text(node.firstChild).toLowerCase();
      return ofCall(name, visit(operandsOf(node.getChild("FunctionCallBody"))[PARAMETER_FIRST.test(name) ? 1 : 0]));
    }
    const [left, right] = operandsOf(node);
    if (node.name !== "BinaryExpr") return visit(left);
    return node.getChild("BoolModifier") ? undefined : ofBinary(left?.nextSibling?.name ?? "", visit(left), visit(right));
  };
  const value = visit(parser.parse(query).topNode);
  if (typeof value !== "object") return "";
  return (isBaseUnit(value.base) ? value.base : "") + (value.isRate ? "/s" : "");
}

/** Returns the names under which the metadata of a query's metrics can be stored. */
export function metadataNames(query: string): string[] {
  const names = new Set<string>();
  inferUnit(query, (name) => void (name && names.add(name)));
  return [...names];
}
