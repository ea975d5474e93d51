import { useWorkspaceHealth } from "../../api/health";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { REFRESH_MS, type AlertGroup, type HistoryEvent } from "./types";

/** The most events that the API returns at once. */
const ATTEMPTS_MAX = 1000;

/** Returns a function that finds a failure: the last attempt of an integration for a group, or else for any group of its receiver. */
export function useFailures(): (group: AlertGroup) => HistoryEvent | undefined {
  const { base, may } = useSession();
  // The verdict knows whether the configuration has been repaired since the attempts.
  const mayFail = useWorkspaceHealth()?.problems.some(({ kind }) => kind === "notifications_failing") ?? !may("aps:GetStatus");
  const history = useJson<{ events: HistoryEvent[] }>(`${base}/alertmanager/api/v2/history`, {
    params: { kind: ["delivered", "retrying", "failed"], limit: ATTEMPTS_MAX },
    enabled: mayFail && may("aps:ListAlertManagerAlerts"),
    refreshMs: REFRESH_MS,
  });
  const [seen, failures] = [new Set<string>(), new Map<string, HistoryEvent>()];
  // The newest event is first.
  for (const event of (mayFail && history.data?.events) || []) {
    for (const key of [JSON.stringify([event.receiver, event.groupLabels]), JSON.stringify([event.receiver])]) {
      if (!seen.has(key + event.integration) && event.kind !== "delivered") failures.set(key, event);
      seen.add(key + event.integration);
    }
  }
  return ({ receiver, labels }) => failures.get(JSON.stringify([receiver.name, labels])) ?? failures.get(JSON.stringify([receiver.name]));
}
