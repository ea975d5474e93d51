import { Badge, Group, Stack, Text } from "@mantine/core";
import { Chips } from "../../components/LabelList";
import { formatTime } from "../../lib/format";
import { Annotations, LinkedText } from "./Annotations";
import { formatMatcher } from "./matchers";
import { silenceState } from "./silence";
import { Relative } from "./time";
import { stateColor, type Silence } from "./types";

export function SilenceSummary({ silence }: { silence: Silence }) {
  const { matchers, startsAt, endsAt, createdBy, comment, annotations } = silence;
  const state = silenceState(silence);
  return (
    <Stack gap={4}>
      <Group gap={6}>
        <Badge color={stateColor(state)}>{state}</Badge>
        <Chips texts={matchers.map(formatMatcher)} />
      </Group>
      <div className="annotation">
        <LinkedText text={comment} />
      </div>
      <Annotations annotations={annotations} />
      <Text size="xs" c="dimmed" className="user-text">
        By {createdBy}, from {formatTime(startsAt)} to {formatTime(endsAt)}; {{ scheduled: "starts", active: "ends" }[state] ?? "ended"}{" "}
        <Relative time={state === "scheduled" ? startsAt : endsAt} />
      </Text>
    </Stack>
  );
}
