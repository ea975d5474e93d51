import { Alert, Button, Code, Group, SimpleGrid, Stack, Text } from "@mantine/core";
import { useEffect, useRef } from "react";
import type { Editing } from "../api/editing";
import { Failure } from "./Loaded";

/** Shows the conflict of an editor, or that it has a draft and why that was not saved. */
export function EditStatus<T>({ editing }: { editing: Editing<T> }) {
  const { conflict, error, hasDraft, discard, isSaving } = editing;
  if (conflict) return <Conflict {...conflict} discard={discard} />;
  return (
    <>
      <Failure error={error} />
      {hasDraft && (
        <Group gap="xs">
          <Text size="sm" c="dimmed">
            This draft is not saved. It stays in this browser tab.
          </Text>
          <Button size="compact-xs" variant="subtle" disabled={isSaving} onClick={discard}>
            Discard draft
          </Button>
        </Group>
      )}
    </>
  );
}

function Conflict({ mine, stored, keep, discard }: NonNullable<Editing<unknown>["conflict"]> & { discard: () => void }) {
  const title = `It was ${stored === null ? "deleted" : "changed"} while you were editing`;
  return (
    <Alert color="orange" title={title} styles={{ body: { minWidth: 0 } }}>
      <Stack gap="xs">
        Your draft is not saved. If you keep it, you can edit it further and then save it over the stored version.
        <SimpleGrid cols={{ base: 1, sm: stored === null ? 1 : 2 }}>
          {stored !== null && <Version title="Stored version" text={stored} other={mine} />}
          <Version title="Your draft" text={mine} other={stored ?? mine} />
        </SimpleGrid>
        <Group gap="xs">
          <Button size="xs" onClick={keep}>
            Keep my draft
          </Button>
          <Button size="xs" variant="default" onClick={discard}>
            Discard my draft
          </Button>
        </Group>
      </Stack>
    </Alert>
  );
}

/** Marks the lines that `other` has fewer of, and starts at the first of them. */
function Version({ title, text, other }: { title: string; text: string; other: string }) {
  const block = useRef<HTMLElement>(null);
  useEffect(() => {
    const first = block.current?.querySelector("mark");
    if (first) block.current?.scrollTo({ top: first.offsetTop - 60 });
  }, []);
  const unmatched = new Map<string, number>();
  for (const line of other.split("\n")) unmatched.set(line, (unmatched.get(line) ?? 0) + 1);
  const lines = text.split("\n").map((line, index) => {
    const count = unmatched.get(line) ?? 0;
    unmatched.set(line, count - 1);
    return count > 0 ? `${line}\n` : <mark key={index}>{`${line}\n`}</mark>;
  });
  return (
    <section aria-label={title}>
      <Text size="sm" fw={500}>
        {title}
      </Text>
      <Code ref={block} block className="version" tabIndex={0}>
        {lines}
      </Code>
    </section>
  );
}
