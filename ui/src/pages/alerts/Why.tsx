import { Badge, List, Text } from "@mantine/core";
import { useJson } from "../../api/hooks";
import { useSession, type Session } from "../../app/session";
import { LabelList } from "../../components/LabelList";
import { Empty, Failure, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatTime, type Labels } from "../../lib/format";
import { MatcherFilter, useSearch } from "./Filters";
import { Events } from "./History";
import { instanceOfRule, useRules } from "./instances";
import { alertMatchers, equality, formatMatcher, formatMatchers, labelOf, labelsTest, matchersOf } from "./matchers";
import { REFRESH_MS, stateColor, type HistoryEvent, type Rule } from "./types";

interface Explanation {
  fingerprint: string;
  labels: Labels;
  state: string;
  routes: {
    receiver: string;
    integrations: string[];
    groupWait: string;
    repeatInterval: string;
    mutedBy: string[];
    nextFlush: string | null;
  }[];
  silencedBy: { endsAt: string; createdBy: string; comment: string }[];
  inhibitedBy: { labels: Labels | null } | null;
  events: HistoryEvent[];
}

export function Why() {
  const { base } = useSession();
  const search = useSearch("filter");
  const filter = alertMatchers(search);
  // These describe the alert if none is known.
  const equalities = search.matchers.filter(({ isRegex, isEqual }) => !isRegex && isEqual);
  const labels = formatMatchers([...search.words.map((word) => equality("alertname", word)), ...equalities]);
  const result = useJson<{ matched: number; alerts: Explanation[] }>(`${base}/alertmanager/api/v2/explain`, {
    params: { labels, filter: filter.map(formatMatcher) },
    enabled: filter.length > 0,
    refreshMs: REFRESH_MS,
  });
  const rules = useRules().data?.groups.flatMap((group) => group.rules.filter(({ state }) => state)) ?? [];
  const names = filter.filter(({ name }) => name === "alertname");
  const isMeant = ({ name }: Rule) =>
    (names.length > 0 && labelsTest(names)({ alertname: name })) || result.data?.alerts.some((alert) => alert.labels.alertname === name);
  const failing = rules.filter((rule) => rule.health === "err" && isMeant(rule));
  return (
    <>
      <MatcherFilter param="filter" label="Name or labels of the alert" />
      {failing.map(({ name, lastError }, index) => (
        <Failure key={index} error={new Error(`The rule ${name} is failing, so its alerts can be missing: ${lastError}`)} />
      ))}
      {filter.length > 0 ? (
        <Loaded query={result}>
          {({ matched, alerts }) => (
            <>
              {alerts.map((alert) => (
                <Answer key={alert.fingerprint} alert={alert} rules={rules} />
              ))}
              {matched > alerts.length && <Empty>{matched - alerts.length} more alerts match. Add labels to find them.</Empty>}
            </>
          )}
        </Loaded>
      ) : (
        <Empty>Enter some labels of an alert to see where it is routed, what suppresses it, and what was sent.</Empty>
      )}
    </>
  );
}

function reasons({ state, routes, silencedBy, inhibitedBy }: Explanation, { alertDelivery, isTrial }: Session): string[] {
  if (isTrial) return ["This node is a trial, so it sends no notifications."];
  if (alertDelivery === "external")
    return [
      state === "unknown"
        ? "No alert with these labels is known."
        : "It is sent to the external Alertmanager, which decides who is notified.",
    ];
  return [
    ...(state === "unknown" ? ["No alert with these labels is known. This is what would happen to one."] : []),
    ...silencedBy.map(({ createdBy, endsAt, comment }) => `It is silenced by ${createdBy} until ${formatTime(endsAt)}: ${comment}`),
    ...(inhibitedBy ? [`It is inhibited by the alert ${matchersOf(inhibitedBy.labels ?? {})}.`] : []),
    ...routes.map(({ receiver, integrations, groupWait, repeatInterval, mutedBy, nextFlush }) => {
      if (integrations.length === 0)
        return `${alertDelivery === "both" ? "Here it" : "It"} is routed to ${receiver}, which notifies nobody.`;
      const route = `It is routed to ${receiver} (${integrations.join(", ")}), after ${groupWait} and again every ${repeatInterval}.`;
      if (mutedBy.length > 0) return `${route} The route is muted now by ${mutedBy.join(", ")}.`;
      return nextFlush ? `${route} Its group is next checked at ${formatTime(nextFlush)}.` : route;
    }),
  ];
}

/** Says for each integration whether the last notification has arrived. */
function outcomes({ routes, events }: Explanation): { text: string; isFailing: boolean }[] {
  const attempts = events.filter(({ kind }) => ["delivered", "retrying", "failed"].includes(kind));
  const nameOf = ({ receiver, integration }: Partial<HistoryEvent>) => `${receiver} / ${integration}`;
  const routed = routes.flatMap(({ receiver, integrations }) => integrations.map((integration) => ({ receiver, integration })));
  return [...new Set([...routed, ...attempts].map(nameOf))].map((name) => {
    const own = attempts.filter((event) => nameOf(event) === name);
    const [last, delivery] = [own.at(-1), own.findLast(({ kind }) => kind === "delivered")];
    const delivered = delivery ? `last delivered at ${formatTime(delivery.time)}` : "nothing delivered";
    const failure = last && last !== delivery ? ` The attempt at ${formatTime(last.time)} failed: ${last.detail}` : "";
    return { text: `${name}: ${delivered}.${failure}`, isFailing: failure !== "" };
  });
}

/** Returns when a pending alert fires. Its labels can include external ones, which the rule's copy lacks. */
function firingTime({ labels, state }: Explanation, rules: Rule[]): number | undefined {
  const own = rules.filter(({ name }) => state === "pending" && name === labels.alertname);
  const instances = own.flatMap((rule) => (rule.alerts ?? []).map((alert) => instanceOfRule(rule, alert)));
  const candidates = instances.filter((one) => Object.entries(one.labels).every(([name, value]) => labelOf(labels, name) === value));
  return candidates.sort((a, b) => b.key.length - a.key.length)[0]?.firesAt;
}

function Answer({ alert, rules }: { alert: Explanation; rules: Rule[] }) {
  const session = useSession();
  const firesAt = firingTime(alert, rules);
  const isSentHere = !session.isTrial && session.alertDelivery !== "external" && alert.state !== "unknown";
  return (
    <Section title={alert.labels.alertname ?? "Alert"} actions={<Badge color={stateColor(alert.state)}>{alert.state}</Badge>}>
      {(isSentHere ? outcomes(alert) : []).map(({ text, isFailing }) => (
        <Text key={text} size="sm" fw={600} c={isFailing ? "red" : undefined} className="user-text">
          {text}
        </Text>
      ))}
      {firesAt !== undefined && (
        <Text size="sm" fw={600}>
          If its condition holds, it fires at the first evaluation from {formatTime(firesAt)}.
        </Text>
      )}
      <LabelList labels={alert.labels} />
      <List size="sm" listStyleType="disc" className="user-text">
        {reasons(alert, session).map((reason, index) => (
          <List.Item key={index}>{reason}</List.Item>
        ))}
      </List>
      <Events events={alert.events} />
    </Section>
  );
}
