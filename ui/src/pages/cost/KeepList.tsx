import { Alert, Button, Group, Textarea } from "@mantine/core";
import { useQuery, useQueryClient } from "@tanstack/react-query";
import { ApiError, send } from "../../api/client";
import { useChange } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Failure, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { useDraft } from "../../lib/draft";

/** The patterns, one per line, and the version that they are based on. */
interface Patterns {
  text: string;
  etag: string;
}

async function read(route: string, signal?: AbortSignal): Promise<Patterns> {
  const response = await send(route, { signal });
  const { data } = (await response.json()) as { data: { patterns: string[] } };
  return { text: data.patterns.join("\n"), etag: response.headers.get("ETag") ?? "" };
}

export function KeepList() {
  const route = `${useSession().base}/cost/keep`;
  const stored = useQuery({ queryKey: [route], queryFn: ({ signal }) => read(route, signal) });
  return (
    <Section title="Keep list" note="Metrics that match a pattern count as used, with all their labels and samples.">
      <Loaded query={stored}>{(patterns) => <PatternEditor route={route} stored={patterns} />}</Loaded>
    </Section>
  );
}

function PatternEditor({ route, stored }: { route: string; stored: Patterns }) {
  const { may } = useSession();
  const client = useQueryClient();
  const [draft, setDraft, discard] = useDraft("cost.keep", stored);
  const save = useChange(async () => {
    const patterns = draft.text.split("\n").flatMap((line) => line.trim() || []);
    try {
      await send(route, { method: "PUT", json: { patterns }, headers: { "If-Match": draft.etag } });
    } finally {
      await client.refetchQueries({ queryKey: [route] });
    }
  }, discard);
  const [mayChange, isChanged] = [may("aps:PutIngestRules"), draft.text !== stored.text];
  const hasConflict = isChanged && draft.etag !== stored.etag && !save.isPending;
  return (
    <>
      <Textarea
        label="Patterns"
        description="One regular expression per line. It must match the whole metric name."
        classNames={{ input: "mono" }}
        rows={10}
        resize="vertical"
        spellCheck={false}
        readOnly={!mayChange || save.isPending}
        value={draft.text}
        onChange={(event) => setDraft({ text: event.target.value, etag: isChanged ? draft.etag : stored.etag })}
      />
      {hasConflict && (
        <Alert color="orange" title="Someone else has changed the keep list">
          <Snippet title="The stored patterns" text={stored.text} />
          <Button mt="xs" size="xs" variant="default" onClick={() => setDraft({ ...draft, etag: stored.etag })}>
            Continue with my version
          </Button>
        </Alert>
      )}
      <Failure error={save.error instanceof ApiError && save.error.status === 412 ? null : save.error} />
      {mayChange && (
        <Group justify="end">
          <Button
            variant="default"
            disabled={!isChanged}
            onClick={() => {
              discard();
              save.reset();
            }}
          >
            Discard changes
          </Button>
          <Button disabled={!isChanged || hasConflict} loading={save.isPending} onClick={() => save.mutate()}>
            Save
          </Button>
        </Group>
      )}
    </>
  );
}
