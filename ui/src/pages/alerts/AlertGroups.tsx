import { Badge, Button, Divider, Group, Stack, Text } from "@mantine/core";
import { useState } from "react";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { LabelList } from "../../components/LabelList";
import { Link, TextOrLink } from "../../components/Link";
import { Empty, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatTime, plural, type Labels } from "../../lib/format";
import { isWebUrl, pageHref, setParams, useParam } from "../../lib/url";
import { MatcherFilter, useFilter } from "./MatcherFilter";
import { matchersOf } from "./matchers";
import { NewSilence } from "./NewSilence";
import { REFRESH_MS, type Alert } from "./types";

const PAGE_SIZE = 20;

interface AlertGroup {
  labels: Labels;
  receiver: { name: string };
  alerts: Alert[];
}

/** Returns the first items of a list, and a button that shows more. */
function usePaged<T>(items: T[]) {
  const [count, setCount] = useState(PAGE_SIZE);
  const more = items.length > count && (
    <Button variant="subtle" onClick={() => setCount(count * 2)}>
      Show more ({items.length - count} left)
    </Button>
  );
  return [items.slice(0, count), more] as const;
}

export function AlertGroups() {
  const { base } = useSession();
  const filter = useFilter();
  const receiver = useParam("receiver") || undefined;
  const params = { filter, receiver };
  const groups = useJson<AlertGroup[]>(`${base}/alertmanager/api/v2/alerts/groups`, { params, refreshMs: REFRESH_MS });
  const [shown, more] = usePaged(groups.data ?? []);
  return (
    <>
      <MatcherFilter />
      {receiver && (
        <Group gap="xs" fz="sm">
          Only for the receiver {receiver}
          <Button size="compact-xs" variant="subtle" onClick={() => setParams({ receiver: "" })}>
            Show all receivers
          </Button>
        </Group>
      )}
      <Loaded query={groups}>
        {({ length }) => length === 0 && <Empty>{filter || receiver ? "No firing alert matches." : "No alert is firing."}</Empty>}
      </Loaded>
      {shown.map((group, index) => (
        <GroupSection key={`${index} ${matchersOf(group.labels)}`} {...group} />
      ))}
      {more}
    </>
  );
}

function GroupSection({ labels, receiver, alerts }: AlertGroup) {
  const [shown, more] = usePaged(alerts);
  return (
    <Section title={matchersOf(labels) || "Not grouped"} note={`${plural(alerts.length, "alert")} for the receiver ${receiver.name}`}>
      {shown.map((alert) => (
        <AlertRow key={alert.fingerprint} {...alert} />
      ))}
      {more}
    </Section>
  );
}

function AlertRow({ labels: all, annotations, startsAt, status, generatorURL = "" }: Alert) {
  const { may } = useSession();
  const { alertname, ...labels } = all;
  const state = status.silencedBy.length > 0 ? "silenced" : status.inhibitedBy.length > 0 ? "inhibited" : "muted";
  return (
    <Stack component="article" gap={6} fz="sm" style={{ overflowWrap: "anywhere" }}>
      <Divider />
      <Group gap="xs">
        {status.state === "suppressed" ? <Badge color="gray">{state}</Badge> : <Badge color="red">firing</Badge>}
        <b>{alertname}</b>
        <Text size="xs" c="dimmed" mr="auto">
          since {formatTime(startsAt)}
        </Text>
        <Group gap="xs" fz="xs" fw={600}>
          {isWebUrl(generatorURL) && <TextOrLink text={generatorURL} label="Source" />}
          {may("aps:ListAlertManagerAlerts") && <Link href={pageHref("alerts", { tab: "why", filter: matchersOf(all) })}>Why?</Link>}
          <NewSilence label="Silence" matchers={matchersOf(all)} />
        </Group>
      </Group>
      <LabelList labels={labels} />
      {Object.entries(annotations).map(([name, text]) => (
        <div key={name}>
          <Text span inherit c="dimmed">
            {name}:
          </Text>{" "}
          <TextOrLink text={text} />
        </div>
      ))}
    </Stack>
  );
}
