import { Text } from "@mantine/core";
import type { Range } from "../../api/prometheus";
import type { StyledFrame } from "../display";
import type { Answer } from "../frames";
import type { Scope } from "../interpolate";
import type { Panel } from "../schema";
import { FittedText } from "./FittedText";

/** What the body of a panel is given. */
export interface Content {
  panel: Panel;
  scope: Scope;
  answers: Answer[];
  frames: StyledFrame[];
}

export const NoData = ({ text }: { text?: string }) => (
  <Text className="tile-note" size="sm" c="dimmed">
    <FittedText text={text || "No data"} />
  </Text>
);

/** The range of the query with the smallest step. It has at least two points. */
export function finestRange(answers: Answer[]): Range {
  const [{ start, end, step, last } = { start: 0, end: 0, step: 1, last: undefined }] = answers
    .map(({ request }) => request.range)
    .sort((a, b) => a.step - b.step);
  return end > start ? { start, end, step, last } : { start, end: start + step, step };
}
