import { Button, Group, SimpleGrid, Stack, Text, Textarea, TextInput } from "@mantine/core";
import { useEffect, useRef } from "react";
import type { Editing, Write } from "../../api/editing";
import { useSession } from "../../app/session";
import { DialogFooter } from "../../components/ActionDialog";
import { EditStatus } from "../../components/EditStatus";
import { Form } from "../../components/Form";
import { Chips } from "../../components/LabelList";
import { serverNowMs } from "../../lib/clock";
import { formatMatcher, formatMatchers, MATCHERS_HINT, parseMatchers } from "./matchers";
import { correctSilence, DURATION_HINT, writeSilence } from "./silence";
import { isTime, localTime, silenceOf, timesOf, type Draft, type Fields } from "./silenceDraft";
import { SilencePreview } from "./SilencePreview";
import { formatRoughly, Relative } from "./time";

const DURATIONS = ["1h", "4h", "1d", "1w"];

export function SilenceForm({ editing, close }: { editing: Editing<Draft>; close: () => void }) {
  const { base } = useSession();
  const { value: draft, stored } = editing;
  const [{ fields }, matchers] = [draft, parseMatchers(draft.fields.matchers)];
  const edited = stored.exists ? stored.value.source : undefined;
  const set = (changes: Partial<Fields>) => editing.setValue({ ...draft, fields: { ...fields, ...changes } });
  const write: Write<Draft> = async (value, headers, _, isRepeated) => {
    const silence = silenceOf(value);
    const response = await writeSilence(base, { ...silence, id: edited?.id }, headers);
    if (isRepeated) await correctSilence(base, ((await response.json()) as { silenceID: string }).silenceID, silence);
  };
  // The dialog places the focus in a timer, and can do so before or after the form has loaded.
  const firstField = useRef<HTMLTextAreaElement>(null);
  useEffect(() => firstField.current?.focus(), []);
  const focused = { ref: firstField, "data-autofocus": true };
  const hasMatchers = stored.value.fields.matchers !== "";
  return (
    <Form onSubmit={() => editing.canSave && editing.save(write, close)}>
      <Stack gap="sm" fz="sm">
        <Textarea
          label="Matchers"
          description={MATCHERS_HINT}
          classNames={{ input: "mono" }}
          rows={3}
          resize="vertical"
          spellCheck={false}
          required
          {...(!hasMatchers && focused)}
          value={fields.matchers}
          error={fields.matchers.trim() !== "" && !matchers && "These are not valid matchers."}
          onChange={(event) => set({ matchers: event.target.value })}
        />
        {matchers && <Chips texts={matchers.map(formatMatcher)} />}
        <Times draft={draft} set={set} />
        <Textarea
          label="Comment"
          rows={2}
          resize="vertical"
          required
          {...(hasMatchers && focused)}
          value={fields.comment}
          onChange={(event) => set({ comment: event.target.value })}
        />
        <TextInput label="Author" required value={fields.author} onChange={(event) => set({ author: event.target.value })} />
        {edited && matchers && formatMatchers(matchers) !== formatMatchers(edited.matchers) && (
          <Text size="sm">With other matchers, saving expires this silence and creates a new one.</Text>
        )}
        <EditStatus editing={editing} />
        <DialogFooter
          confirm={edited ? "Save silence" : "Create silence"}
          isDisabled={!editing.canSave}
          isPending={editing.isSaving}
          close={close}
        />
        {matchers && <SilencePreview matchers={matchers} />}
      </Stack>
    </Form>
  );
}

function Times({ draft, set }: { draft: Draft; set: (changes: Partial<Fields>) => void }) {
  const [{ fields }, { from, endsAt }] = [draft, timesOf(draft)];
  const typedDuration = isTime(fields.end) ? "" : fields.end;
  const seconds = endsAt ? (Date.parse(endsAt) - from) / 1000 : 0;
  return (
    <>
      <SimpleGrid cols={{ base: 1, xs: 2 }} spacing="xs">
        <TextInput
          type="datetime-local"
          label="Start"
          description={
            from > serverNowMs() ? (
              <>
                Scheduled to start <Relative time={from} />
              </>
            ) : (
              "Leave it empty to start now."
            )
          }
          value={fields.start}
          onChange={(event) => set({ start: event.target.value })}
        />
        <TextInput
          type="datetime-local"
          label="End"
          description={`In the time zone ${Intl.DateTimeFormat().resolvedOptions().timeZone}`}
          value={isTime(fields.end) ? fields.end : endsAt ? localTime(endsAt) : ""}
          onChange={(event) => set({ end: event.target.value })}
        />
      </SimpleGrid>
      <Group gap={6} align="start">
        <TextInput
          label="Duration"
          w={130}
          placeholder={seconds > 0 ? formatRoughly(seconds) : undefined}
          value={typedDuration}
          error={typedDuration !== "" && !endsAt && DURATION_HINT}
          onChange={(event) => set({ end: event.target.value })}
        />
        {DURATIONS.map((duration) => (
          <Button key={duration} size="compact-xs" variant="light" mt={32} onClick={() => set({ end: duration })}>
            {duration}
          </Button>
        ))}
      </Group>
    </>
  );
}
