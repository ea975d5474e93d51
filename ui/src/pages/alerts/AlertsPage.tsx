import "./alerts.css";
import { lazy } from "react";
import { useSession } from "../../app/session";
import { PageTabs, type Tab } from "../../components/PageTabs";
import { AlertGroups } from "./AlertGroups";
import { ExternalNotice } from "./ExternalNotice";
import { History } from "./History";
import { Rules } from "./Rules";
import { SilenceDialog } from "./SilenceDialog";
import { Silences } from "./Silences";
import { Why } from "./Why";

const TABS: Tab[] = [
  { id: "alerts", title: "Alerts", action: "aps:ListAlertManagerAlertGroups", Content: AlertGroups },
  { id: "rules", title: "Rules", action: "aps:ListRules", Content: Rules },
  { id: "editor", title: "Rule editor", action: "aps:GetRulerConfig", Content: lazy(() => import("./RuleEditor")) },
  { id: "silences", title: "Silences", action: "aps:ListAlertManagerSilences", Content: Silences },
  { id: "routing", title: "Routing", action: "aps:GetAlertManagerStatus", Content: lazy(() => import("./Routing")) },
  {
    id: "configuration",
    title: "Configuration",
    action: "aps:DescribeAlertManagerDefinition",
    Content: lazy(() => import("./ConfigurationEditor")),
  },
  { id: "history", title: "History", action: "aps:ListAlertManagerAlerts", Content: History },
  { id: "why", title: "Why was I paged?", action: "aps:ListAlertManagerAlerts", Content: Why },
];

/** These describe only the built-in Alertmanager. */
const BUILT_IN_TABS = ["silences", "routing"];

export default function AlertsPage() {
  const isExternal = useSession().alertDelivery === "external";
  return (
    <>
      <ExternalNotice />
      <PageTabs tabs={TABS.filter(({ id }) => !isExternal || !BUILT_IN_TABS.includes(id))} />
      <SilenceDialog />
    </>
  );
}
