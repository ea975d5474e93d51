import { Alert, Button, Group, SimpleGrid, Stack, Text, Textarea, TextInput } from "@mantine/core";
import { ApiError } from "../../api/client";
import { useChange } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Form } from "../../components/Form";
import { Failure } from "../../components/Loaded";
import { useDraft } from "../../lib/draft";
import { formatMatchers, MATCHERS_HINT, parseMatchers } from "./matchers";
import { DURATION_HINT, writeSilence } from "./silence";
import { localTime, rebase, silenceOf, timesOf, type Draft } from "./silenceDraft";
import { SilencePreview } from "./SilencePreview";
import { SilenceSummary } from "./SilenceSummary";
import { formatRoughly, Relative } from "./time";

const DURATIONS = ["1h", "4h", "12h", "1d", "1w"];

interface Props {
  draftKey: string;
  /** For an edit, this follows the newest version of the silence. */
  initial: Draft;
  onConflict?: () => void;
  close: () => void;
}

export function SilenceForm({ draftKey, initial, onConflict, close }: Props) {
  const { base } = useSession();
  const [draft, setDraft, discard] = useDraft(draftKey, initial);
  const set = (fields: Partial<Draft>) => setDraft({ ...draft, ...fields });
  const save = useChange(
    async () => {
      // Storing the draft fixes the version that it is based on.
      setDraft(draft);
      await writeSilence(base, silenceOf(draft), draft.original).catch((error: unknown) => {
        if (error instanceof ApiError && error.status === 412) onConflict?.();
        throw error;
      });
    },
    () => {
      close();
      discard();
    },
  );
  const [original, current, matchers] = [draft.original, initial.original, parseMatchers(draft.matchers)];
  const hasConflict = current !== undefined && (current.updatedAt !== original?.updatedAt || current.etag !== original.etag);
  const replace = (next?: Draft) => {
    save.reset();
    if (next) setDraft(next);
    else discard();
  };
  return (
    <Form onSubmit={() => hasConflict || save.mutate()}>
      <Stack gap="sm" fz="sm">
        <Textarea
          label="Matchers"
          description={MATCHERS_HINT}
          classNames={{ input: "mono" }}
          rows={3}
          resize="vertical"
          spellCheck={false}
          required
          data-autofocus={initial.matchers ? undefined : true}
          value={draft.matchers}
          error={draft.matchers.trim() !== "" && !matchers && "These are not valid matchers. Separate them with commas."}
          onChange={(event) => set({ matchers: event.target.value })}
        />
        <Times draft={draft} set={set} />
        <Textarea
          label="Comment"
          rows={2}
          resize="vertical"
          required
          data-autofocus={initial.matchers ? true : undefined}
          value={draft.comment}
          onChange={(event) => set({ comment: event.target.value })}
        />
        <TextInput label="Author" required value={draft.author} onChange={(event) => set({ author: event.target.value })} />
        {original && matchers && formatMatchers(matchers) !== formatMatchers(original.matchers) && (
          <Text size="sm">With other matchers, saving expires this silence and creates a new one.</Text>
        )}
        {hasConflict ? (
          <Alert color="orange" title="Someone has changed this silence" styles={{ body: { minWidth: 0 } }}>
            <Stack gap="xs" align="start">
              <SilenceSummary silence={current} />
              <Button size="xs" onClick={() => replace(rebase(draft, current))}>
                Apply my changes to it
              </Button>
            </Stack>
          </Alert>
        ) : (
          <Failure error={save.error} />
        )}
        <Group justify="end" gap="xs">
          {draft !== initial && (
            <Button variant="subtle" color="red" mr="auto" px="xs" onClick={() => replace()}>
              Discard draft
            </Button>
          )}
          <Button variant="default" onClick={close}>
            Back
          </Button>
          <Button type="submit" loading={save.isPending} disabled={hasConflict}>
            {original ? "Save silence" : "Create silence"}
          </Button>
        </Group>
        {matchers && <SilencePreview matchers={matchers} />}
      </Stack>
    </Form>
  );
}

function Times({ draft, set }: { draft: Draft; set: (fields: Partial<Draft>) => void }) {
  const { from, endsAt } = timesOf(draft);
  const seconds = endsAt ? (Date.parse(endsAt) - from) / 1000 : 0;
  return (
    <>
      <SimpleGrid cols={{ base: 1, xs: 2 }} spacing="xs">
        <TextInput
          type="datetime-local"
          label="Start"
          description={from > Date.now() ? <>Scheduled to start {<Relative time={from} />}</> : "Leave it empty to start now."}
          value={draft.start}
          onChange={(event) => set({ start: event.target.value })}
        />
        <TextInput
          type="datetime-local"
          label="End"
          description={`In the time zone ${Intl.DateTimeFormat().resolvedOptions().timeZone}`}
          value={draft.duration && endsAt ? localTime(endsAt) : draft.end}
          onChange={(event) => set({ end: event.target.value, duration: "" })}
        />
      </SimpleGrid>
      <Group gap={6} align="start">
        <TextInput
          label="Duration"
          w={130}
          placeholder={seconds > 0 ? formatRoughly(seconds) : undefined}
          value={draft.duration}
          error={draft.duration !== "" && !endsAt && DURATION_HINT}
          onChange={(event) => set({ duration: event.target.value, end: "" })}
        />
        {DURATIONS.map((duration) => (
          <Button key={duration} size="compact-xs" variant="light" mt={32} onClick={() => set({ duration, end: "" })}>
            {duration}
          </Button>
        ))}
      </Group>
    </>
  );
}
