import { Text } from "@mantine/core";
import { useJson } from "../../api/hooks";
import { useAliases } from "../../app/aliases";
import { useSession } from "../../app/session";
import { Link } from "../../components/Link";
import { formatCount, plural } from "../../lib/format";
import { pageHref } from "../../lib/url";
import { useAttempts, useFailures } from "./failures";
import type { Alert, AlertGroup } from "./types";

const RECEIVERS_SHOWN = 3;
/** Every page has the banner, and the list of alerts can be large. */
const REFRESH_MS = 30_000;

const countOf = (alerts: Alert[]) => new Set(alerts.map(({ fingerprint }) => fingerprint)).size;

/** Names this workspace's failing receivers. The verdict does not have them, because they need other permissions. */
export function FailingReceivers() {
  const { base, may, workspace } = useSession();
  const withAliases = useAliases();
  const last = useAttempts().find(({ kind }) => kind !== "delivered");
  const failureOf = useFailures();
  const { data: groups = [] } = useJson<AlertGroup[]>(`${base}/alertmanager/api/v2/alerts/groups`, {
    // The list of alerts has the same parameters, and so shares the response.
    params: { filter: [], receiver: "" },
    enabled: !!last && may("aps:ListAlertManagerAlertGroups"),
    refreshMs: REFRESH_MS,
  });
  if (!last) return null;
  const total = plural(countOf(groups.flatMap(({ alerts }) => alerts)), "alert");
  const failing = groups.filter(failureOf);
  const receivers = [...new Set(failing.map(({ receiver }) => receiver.name))]
    .map((name) => {
      const alerts = failing.flatMap((group) => (group.receiver.name === name ? group.alerts : []));
      return { name, count: countOf(alerts.filter(({ status }) => status.state === "active")) };
    })
    .filter(({ count }) => count > 0)
    .sort((a, b) => b.count - a.count);
  return (
    <>
      {receivers.slice(0, RECEIVERS_SHOWN).map(({ name, count }) => (
        <Text key={name} size="sm" fw={700}>
          The receiver {name} is failing for {formatCount(count)} of {total} in {withAliases(workspace)}.
        </Text>
      ))}
      {receivers.length > RECEIVERS_SHOWN && <Text size="sm">In all, {receivers.length} receivers are failing.</Text>}
      <Text size="sm" lineClamp={2}>
        <Link href={pageHref("alerts", { tab: "history" })}>Last failure in this workspace</Link>: {last.receiver} / {last.integration}:{" "}
        {last.detail}
      </Text>
    </>
  );
}
