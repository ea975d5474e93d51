import { useSession } from "../app/session";
import { Empty } from "./Loaded";

/** What the policy for people on call adds to read access. */
const ON_CALL = ["aps:PutAlertManagerSilences", "flotilla:ReadCluster"];

/** Says which permission is missing. */
export function Denied({ to, actions }: { to: string; actions: string[] }) {
  const { alertDelivery, refusesChanges } = useSession();
  if (alertDelivery === "external" && actions.includes("aps:PutAlertManagerSilences"))
    return <Empty>To {to}, use the external Alertmanager.</Empty>;
  if (refusesChanges) return <Empty>This node refuses changes. To {to}, restart it with access control or with --auth=off.</Empty>;
  return (
    <Empty>
      You do not have permission to {to}. It needs {actions.join(" or ")}
      {actions.some((action) => ON_CALL.includes(action)) && ", as in the built-in policy FlotillaOnCallAccess"}.
      {actions.some((action) => action.startsWith("aps:")) && " A restriction to some labels can also prevent it."}
    </Empty>
  );
}
