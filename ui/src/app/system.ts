import { useData } from "../api/hooks";
import { sessionOf, type Caller } from "./session";

/** Whether the principal may query all of the cluster's own metrics. */
export function useMayQuerySystem(): boolean {
  const { data } = useData<Caller>("access/caller", { params: { workspace: "system" } });
  return !!data && sessionOf(data, "system").mayForAllSeries("aps:QueryMetrics");
}
