import { Button, Group, Paper, TextInput } from "@mantine/core";
import { path, send } from "../../api/client";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { Denied } from "../../components/Denied";
import { Link } from "../../components/Link";
import { Empty, Loaded } from "../../components/Loaded";
import { plural } from "../../lib/format";
import { pageHref, setParams, useParam } from "../../lib/url";
import { MatcherFilter, StateFilter, useSearch } from "./Filters";
import { usePaged } from "./GroupList";
import { formatMatcher, formatMatchers, hasWords, valueTest, type Search } from "./matchers";
import { extendSilence, silenceState, useSilences } from "./silence";
import { SilenceSummary } from "./SilenceSummary";
import { useClock } from "./time";
import { REFRESH_MS, type Alert, type Matcher, type Silence } from "./types";

const SILENCES_SHOWN = 20;
const STATES = ["active", "scheduled", "expired"];

/** Whether `a` accepts the one value that `b` names. */
const covers = (a: Matcher, b: Matcher) => a.name === b.name && !b.isRegex && b.isEqual !== false && valueTest(a)(b.value);

function isFound({ id, matchers, createdBy, comment }: Silence, search: Search): boolean {
  const has = (wanted: Matcher) =>
    matchers.some((own) => formatMatcher(own) === formatMatcher(wanted) || covers(own, wanted) || covers(wanted, own));
  const texts = [createdBy, comment, ...matchers.flatMap(({ name, value }) => [name, value])];
  // Short words would occur in random IDs.
  const words = search.words.filter((word) => word.length < 8 || !id.startsWith(word));
  return search.matchers.every(has) && hasWords(words, texts);
}

/** Returns the number of alerts that each silence suppresses, if they are known. */
function useSilencedCounts(): Map<string, number> | undefined {
  const { base, may } = useSession();
  const options = { params: { active: "false" }, enabled: may("aps:ListAlertManagerAlerts"), refreshMs: REFRESH_MS };
  const alerts = useJson<Alert[]>(`${base}/alertmanager/api/v2/alerts`, options).data;
  const counts = new Map<string, number>();
  for (const id of alerts?.flatMap(({ status }) => status.silencedBy) ?? []) counts.set(id, (counts.get(id) ?? 0) + 1);
  return alerts && counts;
}

export function Silences() {
  const { may } = useSession();
  const [silences, counts, search, state] = [useSilences(), useSilencedCounts(), useSearch("search"), useParam("state")];
  const found = silences.data?.filter((silence) => isFound(silence, search)) ?? [];
  const inState = (wanted: string) => found.filter((silence) => !wanted || silenceState(silence) === wanted);
  const [shown, more] = usePaged(inState(state), SILENCES_SHOWN);
  useClock();
  return (
    <>
      {!may("aps:PutAlertManagerSilences") && <Denied to="silence alerts" actions={["aps:PutAlertManagerSilences"]} />}
      <MatcherFilter param="search" label="Search by label, text or ID" placeholder='maintenance instance="db-1"' />
      <Group justify="space-between" gap="xs">
        {silences.data && <StateFilter total={found.length} counts={STATES.map((one) => [one, inState(one).length])} />}
        {may("aps:PutAlertManagerSilences") && (
          <Button size="xs" ml="auto" onClick={() => setParams({ new: "1" })}>
            New silence
          </Button>
        )}
      </Group>
      <Loaded query={silences}>
        {({ length }) =>
          shown.length === 0 ? (
            <Empty>{length > 0 ? "No silence matches." : "There are no silences."}</Empty>
          ) : (
            <Paper withBorder className="rows" px={12}>
              {shown.map((silence) => (
                <Row key={silence.id} silence={silence} silenced={counts && (counts.get(silence.id) ?? 0)} />
              ))}
            </Paper>
          )
        }
      </Loaded>
      {more}
    </>
  );
}

function Row({ silence, silenced }: { silence: Silence; silenced?: number }) {
  const { base, may } = useSession();
  const { id, matchers, status } = silence;
  const isExpired = status.state === "expired";
  const mayChange = may("aps:PutAlertManagerSilences") && may("aps:GetAlertManagerSilence");
  const count = silenced !== undefined && status.state === "active" && plural(silenced, "alert");
  const expire = () => send(base + path`/alertmanager/api/v2/silence/${id}`, { method: "DELETE" });
  return (
    <article className="row">
      <SilenceSummary silence={silence} />
      <div className="row-actions">
        {count && may("aps:ListAlertManagerAlertGroups") ? (
          <Link href={pageHref("alerts", { tab: "alerts", filter: formatMatchers(matchers) })}>{count}</Link>
        ) : (
          count
        )}
        {mayChange && (
          <Button size="compact-xs" variant="subtle" onClick={() => setParams({ [isExpired ? "recreate" : "edit"]: id })}>
            {isExpired ? "Recreate" : "Edit"}
          </Button>
        )}
        {mayChange && !isExpired && (
          <ActionDialog label="Extend" title="Extend this silence" action={(field) => extendSilence(base, silence, field("duration"))}>
            <SilenceSummary silence={silence} />
            <TextInput data-autofocus name="duration" label="Extend by" required defaultValue="2h" />
          </ActionDialog>
        )}
        {may("aps:DeleteAlertManagerSilence") && !isExpired && (
          <ActionDialog label="Expire" title="Expire this silence?" isDangerous action={expire}>
            <SilenceSummary silence={silence} />
            {status.state === "active" ? "Notifications for the matching alerts resume." : "It will not start."}
          </ActionDialog>
        )}
      </div>
    </article>
  );
}
