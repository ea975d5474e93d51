import { PageTabs, type Tab } from "../../components/PageTabs";
import { Dashboards } from "./Dashboards";
import { KeepList } from "./KeepList";
import { Metrics } from "./Metrics";
import { OtherReaders } from "./Readers";
import { Recommendations } from "./Recommendations";
import { Observation, Totals } from "./Summary";
import { WithReport } from "./WithReport";

const MetricsTab = () => (
  <WithReport>
    {(report) => (
      <>
        <Totals report={report} />
        <Observation report={report} />
        <Metrics metrics={report.metrics} />
        <OtherReaders report={report} />
      </>
    )}
  </WithReport>
);

const RecommendationsTab = () => (
  <WithReport>
    {(report) => (
      <>
        <Observation report={report} />
        <Recommendations report={report} />
        <OtherReaders report={report} />
      </>
    )}
  </WithReport>
);

const TABS: Tab[] = [
  { id: "metrics", title: "Metrics", action: "aps:GetTsdbStatus", Content: MetricsTab },
  { id: "recommendations", title: "Recommendations", action: "aps:GetTsdbStatus", Content: RecommendationsTab },
  { id: "dashboards", title: "Dashboards", action: "aps:GetIngestRules", Content: Dashboards },
  { id: "keep", title: "Keep list", action: "aps:GetIngestRules", Content: KeepList },
];

export default function CostPage() {
  return <PageTabs tabs={TABS} />;
}
