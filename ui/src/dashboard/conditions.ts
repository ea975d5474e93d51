import { attempt } from "../lib/attempt";
import { parseDuration } from "../lib/format";
import { interpolateText, type Scope } from "./interpolate";
import type { ConditionGroup, DisplayCondition } from "./schema";

/** Returns undefined for a condition that cannot be evaluated. */
function holds({ kind, variable, operator, value }: DisplayCondition, scope: Scope): boolean | undefined {
  if (kind === "ConditionalRenderingTimeRangeSize") {
    const seconds = parseDuration(value.replace(/^(\d+)M$/, (_, months) => `${30 * Number(months)}d`));
    return seconds === undefined ? undefined : Number(interpolateText("$__range_s", scope)) <= seconds;
  }
  const selection = scope.get(variable);
  if (!selection || selection.error) return undefined;
  const values = selection.selected.length > 0 ? selection.selected.map((option) => option.value) : [""];
  const isMatch = /matches/i.test(operator)
    ? attempt(() => values.some((one) => new RegExp(value).test(one)))
    : values.includes(value) || (selection.isAll === true && value.toLowerCase() === "all");
  return isMatch instanceof Error ? undefined : isMatch !== operator.startsWith("not");
}

/** Whether a row, tab or panel is shown. A condition that cannot be evaluated, such as one on the data, hides nothing. */
export function isShown(group: ConditionGroup | undefined, scope: Scope): boolean {
  if (!group?.items?.length) return true;
  const results = group.items.map((item) => holds(item, scope) ?? !group.hides);
  return (group.needsAll ? results.every(Boolean) : results.some(Boolean)) !== group.hides;
}
