import { Alert, Anchor } from "@mantine/core";
import { useSession } from "../../app/session";

/** Says where the alerts go, if that is not only the built-in Alertmanager, which this page describes. */
export function ExternalNotice() {
  const { alertDelivery, externalAlertmanagers, isTrial } = useSession();
  if (isTrial || (alertDelivery !== "external" && alertDelivery !== "both")) return null;
  return (
    <Alert role="note" className="user-text">
      Alerts {alertDelivery === "both" ? "also go" : "go"} to an external Alertmanager, which has its own routes, silences and
      notifications. This page does not show them.
      {externalAlertmanagers
        .filter((url) => /^https?:\/\//.test(url))
        .map((url) => (
          <Anchor key={url} href={url} size="sm" display="block" rel="noreferrer">
            {url}
          </Anchor>
        ))}
    </Alert>
  );
}
