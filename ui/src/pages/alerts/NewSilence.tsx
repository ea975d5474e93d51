import { SimpleGrid, Text, Textarea, TextInput } from "@mantine/core";
import { useDebouncedValue } from "@mantine/hooks";
import { useState } from "react";
import { send } from "../../api/client";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { LabelList } from "../../components/LabelList";
import { Loaded } from "../../components/Loaded";
import { parseDuration, plural } from "../../lib/format";
import { formatMatcher, MATCHERS_HINT, parseMatchers } from "./matchers";
import type { Alert } from "./types";

const PREVIEW_MAX = 10;

interface Props {
  label: string;
  matchers?: string;
  comment?: string;
  isPrimary?: boolean;
  startsOpen?: boolean;
  onClose?: () => void;
}

export function NewSilence({ matchers = "", comment, ...dialog }: Props) {
  const { base, may, principal } = useSession();
  if (!may("aps:PutAlertManagerSilences")) return null;
  const create = async (field: Fields) => {
    const [parsed, seconds] = [parseMatchers(field("matchers")), parseDuration(field("duration"))];
    if (!parsed) throw new Error(MATCHERS_HINT);
    if (!seconds) throw new Error("Write a duration such as 30m, 2h or 1d.");
    const [startsAt, endsAt] = [new Date(), new Date(Date.now() + seconds * 1000)];
    const json = { matchers: parsed, startsAt, endsAt, createdBy: field("author"), comment: field("comment") };
    await send(`${base}/alertmanager/api/v2/silences`, { json });
  };
  return (
    <ActionDialog {...dialog} title="New silence" confirm="Create silence" action={create}>
      <MatchersInput initial={matchers} />
      <SimpleGrid cols={2}>
        <TextInput name="duration" label="Duration" required defaultValue="2h" />
        <TextInput name="author" label="Author" required defaultValue={principal?.split(/[:/]/).at(-1)} />
      </SimpleGrid>
      <TextInput name="comment" label="Comment" required defaultValue={comment} />
    </ActionDialog>
  );
}

function MatchersInput({ initial }: { initial: string }) {
  const { base, may } = useSession();
  const [text, setText] = useState(initial);
  const filter = parseMatchers(useDebouncedValue(text, 400)[0])?.map(formatMatcher);
  const hasPreview = filter !== undefined && may("aps:ListAlertManagerAlerts");
  const alerts = useJson<Alert[]>(`${base}/alertmanager/api/v2/alerts`, { params: { filter }, enabled: hasPreview });
  return (
    <>
      <Textarea
        name="matchers"
        label="Matchers"
        description={MATCHERS_HINT}
        classNames={{ input: "mono" }}
        required
        value={text}
        onChange={(event) => setText(event.target.value)}
      />
      {hasPreview && (
        <Loaded query={alerts}>
          {(matched) => (
            <>
              <Text size="sm">Matches {plural(matched.length, "firing alert")}.</Text>
              {matched.slice(0, PREVIEW_MAX).map(({ fingerprint, labels }) => (
                <LabelList key={fingerprint} labels={labels} />
              ))}
            </>
          )}
        </Loaded>
      )}
    </>
  );
}
