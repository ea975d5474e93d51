import { Alert, Button, Code, Group, Radio, SimpleGrid, Stack, Text } from "@mantine/core";
import { useEffect, useMemo, useRef, useState } from "react";
import type { Editing } from "../api/editing";
import { changesOf, merge, type Choice, type Conflict } from "../lib/merge";
import { Failure } from "./Loaded";

const ALERT = { color: "orange", styles: { body: { minWidth: 0 } } };

/** Shows what others have changed in the resource of an editor, or that it has a draft and why that was not saved. */
export function EditStatus<T>({ editing }: { editing: Editing<T> }) {
  const { outdated, overridden, error, hasDraft, discard, isSaving } = editing;
  return (
    <>
      {overridden.length > 0 && (
        <Alert {...ALERT} role="note" title="Saving replaces these changes of someone else">
          {overridden.map((conflict, index) => (
            <Sides key={index} {...conflict} />
          ))}
        </Alert>
      )}
      {outdated && <Merge {...editing} {...outdated} />}
      <Failure error={error} />
      {hasDraft && !outdated && (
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

function Merge<T>({ value, base, stored, print, rebase, discard, error }: Editing<T> & NonNullable<Editing<T>["outdated"]>) {
  const alert = useRef<HTMLDivElement>(null);
  useEffect(() => {
    alert.current?.scrollIntoView({ block: "nearest" });
  }, []);
  const conflicts = useMemo(() => (stored.exists ? merge(value, base, stored.value).conflicts : []), [value, base, stored]);
  const [before, after] = [print(base), print(stored.value)];
  const changes = useMemo(() => changesOf(before, after), [before, after]);
  // A choice is for one pair of texts, and the user can go on editing.
  const [chosen, setChosen] = useState<Record<string, Choice>>({});
  const idOf = (conflict: Conflict, index: number) => JSON.stringify([conflict, index]);
  const choices = conflicts.flatMap((conflict, index) => chosen[idOf(conflict, index)] ?? []);
  return (
    <Alert ref={alert} {...ALERT} title={`It was ${stored.exists ? "changed" : "deleted"} while you were editing`}>
      <Stack gap="xs">
        {error ? "That may have been your own save. If not, your draft is not saved." : "Your draft is not saved."}{" "}
        {stored.exists ? "Merge their changes into it, and then save it." : "If you keep it, saving creates it again."}
        {stored.exists && <Lines title="Their changes" text={changes} />}
        {conflicts.map((conflict, index) => (
          <Radio.Group
            key={index}
            label={`You have both changed ${conflict.isLines ? "these lines" : conflict.field || "it"}`}
            value={chosen[idOf(conflict, index)] ?? null}
            onChange={(choice) => setChosen({ ...chosen, [idOf(conflict, index)]: choice as Choice })}
          >
            <Sides {...conflict} />
            <Group mt={4}>
              {["theirs", "mine", ...(conflict.isLines ? ["both"] : [])].map((choice) => (
                <Radio key={choice} value={choice} label={`Keep ${choice}`} />
              ))}
            </Group>
          </Radio.Group>
        ))}
        <Group gap="xs">
          <Button size="xs" disabled={choices.length < conflicts.length} onClick={() => rebase(choices)}>
            {stored.exists ? "Merge" : "Keep my draft"}
          </Button>
          <Button size="xs" variant="default" onClick={discard}>
            Discard my draft
          </Button>
        </Group>
      </Stack>
    </Alert>
  );
}

const Sides = ({ field, mine, theirs, isLines }: Conflict) => (
  <SimpleGrid cols={{ base: 1, sm: 2 }} spacing="xs">
    <Lines title={isLines ? "Their lines" : `Their ${field || "value"}`} text={theirs} />
    <Lines title={isLines ? "Your lines" : `Your ${field || "value"}`} text={mine} />
  </SimpleGrid>
);

const Lines = ({ title, text }: { title: string; text: string }) => (
  <section aria-label={title}>
    <Text size="sm">{title}</Text>
    <Code block className="lines" tabIndex={0}>
      {text || "(none)"}
    </Code>
  </section>
);
