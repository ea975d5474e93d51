import { Badge, List } from "@mantine/core";
import { useJson } from "../../api/hooks";
import { useSession, type Session } from "../../app/session";
import { LabelList } from "../../components/LabelList";
import { Empty, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatTime, type Labels } from "../../lib/format";
import { MatcherFilter, useSearch } from "./Filters";
import { Events } from "./History";
import { equality, formatMatchers, matchersOf } from "./matchers";
import { stateColor, type HistoryEvent } from "./types";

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
  const { words, matchers } = useSearch("filter");
  const labels = formatMatchers([...words.map((word) => equality("alertname", word)), ...matchers]);
  const result = useJson<{ matched: number; alerts: Explanation[] }>(`${base}/alertmanager/api/v2/explain`, {
    params: { labels },
    enabled: labels !== "",
  });
  return (
    <>
      <MatcherFilter param="filter" label="Name or labels of the alert" />
      {labels ? (
        <Loaded query={result}>
          {({ matched, alerts }) => (
            <>
              {alerts.map((alert) => (
                <Answer key={alert.fingerprint} {...alert} />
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

function Answer(alert: Explanation) {
  const session = useSession();
  return (
    <Section title={alert.labels.alertname ?? "Alert"} actions={<Badge color={stateColor(alert.state)}>{alert.state}</Badge>}>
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
