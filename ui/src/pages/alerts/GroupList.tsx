import { Badge, Button, Group, Paper, Stack, Text, UnstyledButton } from "@mantine/core";
import { useEffect, useState, type ReactNode } from "react";
import { formatCount } from "../../lib/format";
import { setExpanded, useIsExpanded } from "./expanded";
import { stateColor } from "./types";

const GROUPS_SHOWN = 40;

/** Returns the first items of a list with those that must stay visible, and a button that shows more. */
export function usePaged<T>(items: T[], pageSize: number, stays: (item: T) => boolean = () => false) {
  const [count, setCount] = useState(pageSize);
  const shown = items.filter((item, index) => index < count || stays(item));
  const more = items.length > shown.length && (
    <Button size="compact-sm" variant="subtle" onClick={() => setCount(count * 2)}>
      Show more ({formatCount(items.length - shown.length)} left)
    </Button>
  );
  return [shown, more] as const;
}

/** A badge for each state that has items. */
export function Counts({ counts }: { counts: [state: string, count: number][] }) {
  return counts.map(
    ([state, count]) =>
      count > 0 && (
        <Badge key={state} color={stateColor(state)}>
          {formatCount(count)} {state}
        </Badge>
      ),
  );
}

interface View {
  /** Follows the title as far as the line has room. */
  hint?: string;
  /** Counts and actions, which are visible while the group is collapsed. */
  aside: ReactNode;
  content: ReactNode;
}

interface Props<T> {
  groups: T[];
  /** Stands on the line of the button that expands all groups. */
  toolbar: ReactNode;
  empty: ReactNode;
  view: (group: T) => View;
}

/** Collapsed groups. A group that is alone is expanded. */
export function GroupList<T extends { key: string; title: string }>({ groups, toolbar, empty, view }: Props<T>) {
  const isExpanded = useIsExpanded();
  const [shown, more] = usePaged(groups, GROUPS_SHOWN, ({ key }) => isExpanded(key));
  const keys = shown.map(({ key }) => key);
  const only = keys.length === 1 ? keys[0] : undefined;
  useEffect(() => {
    if (only) setExpanded([only], true);
  }, [only]);
  const hasExpanded = keys.some(isExpanded);
  return (
    <>
      <Group justify="space-between" gap="xs">
        {toolbar}
        {groups.length > 1 && (
          <Button size="compact-sm" variant="subtle" onClick={() => setExpanded(keys, !hasExpanded)}>
            {hasExpanded ? "Collapse all" : "Expand all"}
          </Button>
        )}
      </Group>
      {groups.length === 0 ? (
        empty
      ) : (
        <Paper withBorder className="rows" style={{ overflow: "hidden" }}>
          {shown.map((group) => (
            <Collapsible key={group.key} id={group.key} title={group.title} isExpanded={isExpanded(group.key)} {...view(group)} />
          ))}
        </Paper>
      )}
      {more}
    </>
  );
}

function Collapsible({ id, title, isExpanded, hint, aside, content }: View & { id: string; title: string; isExpanded: boolean }) {
  return (
    <section aria-label={title}>
      <div className="row group-header">
        <UnstyledButton
          className="one-line"
          fz="sm"
          title={title}
          aria-expanded={isExpanded}
          onClick={() => setExpanded([id], !isExpanded)}
        >
          <span aria-hidden>{isExpanded ? "▾" : "▸"}</span> <b>{title}</b>{" "}
          <Text span inherit c="dimmed" ml={4}>
            {hint}
          </Text>
        </UnstyledButton>
        <div className="row-actions">{aside}</div>
      </div>
      {isExpanded && (
        <Stack gap={6} px={12} py={8} fz="sm">
          {content}
        </Stack>
      )}
    </section>
  );
}
