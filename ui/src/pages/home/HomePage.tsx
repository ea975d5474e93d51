import { SimpleGrid } from "@mantine/core";
import { lazy, Suspense, useState } from "react";
import { useNodes } from "../../api/cluster";
import { useData, useJson } from "../../api/hooks";
import { useInstant } from "../../api/prometheus";
import { useSession } from "../../app/session";
import { useMayQuerySystem } from "../../app/system";
import { Link } from "../../components/Link";
import { Failure, Loading, useLastError } from "../../components/Loaded";
import { Section, Stat } from "../../components/Section";
import { formatBytes, formatCount } from "../../lib/format";
import { pageHref } from "../../lib/url";
import { DashboardLinks } from "./DashboardLinks";
import type { Usage } from "../workspaces/types";
import { FirstSamples } from "./FirstSamples";

const Trend = lazy(() => import("./Trend"));

export function HomePage() {
  const { base, may, workspace } = useSession();
  const hasSystem = useMayQuerySystem();
  const selector = `{workspace=${JSON.stringify(workspace)}}`;
  const rateQuery = `sum(rate(flotilla_ingest_samples_total${selector}[1m]))`;
  const rate = useInstant("system", rateQuery, hasSystem).data?.[0]?.value;
  // A newcomer watches this page for the first sample.
  const [isEmpty, setEmpty] = useState(false);
  const usage = useData<Usage>(`${base}/usage`, { enabled: may("aps:GetUsage"), refreshMs: isEmpty ? 2000 : 60_000 });
  if (isEmpty !== (usage.data?.ingested_samples === 0)) setEmpty(!isEmpty);
  const free = useNodes(may("flotilla:ReadCluster")).data?.flatMap(({ freeBytes }) => freeBytes ?? []) ?? [];
  const alerts = useJson<{ status: { state: string } }[]>(`${base}/alertmanager/api/v2/alerts`, {
    enabled: may("aps:ListAlertManagerAlerts"),
    refreshMs: 10_000,
  });
  const [usageError, alertsError] = [useLastError(usage), useLastError(alerts)];
  const suppressed = alerts.data?.filter(({ status }) => status.state === "suppressed").length ?? 0;
  return (
    <>
      <Failure error={usageError ?? alertsError} />
      <SimpleGrid cols={{ base: 2, md: 4 }}>
        {hasSystem && <Stat label="Ingest rate" value={rate === undefined ? null : formatCount(rate)} note="samples per second" />}
        {may("aps:GetUsage") && (
          <Stat label="Active series" value={usage.data && formatCount(usage.data.active_series)} note="in this workspace" />
        )}
        {free.length > 0 && <Stat label="Free disk" value={formatBytes(Math.min(...free))} note="on the fullest node" />}
        {may("aps:ListAlertManagerAlerts") && (
          <Stat
            label="Firing alerts"
            value={alerts.data && !alertsError ? <Link href={pageHref("alerts")}>{alerts.data.length}</Link> : null}
            note={alerts.data && !alertsError && `${suppressed} of them suppressed`}
          />
        )}
      </SimpleGrid>
      {isEmpty && <FirstSamples />}
      <DashboardLinks />
      {hasSystem && !isEmpty && (
        <Suspense fallback={<Loading />}>
          <SimpleGrid cols={{ base: 1, md: 2 }}>
            <Trend title="Samples per second" query={rateQuery} />
            <Trend title="Active series" query={`sum(flotilla_active_series${selector})`} />
          </SimpleGrid>
        </Suspense>
      )}
      {!hasSystem && may("aps:QueryMetrics") && (
        <Section title="Explore">
          <Link href={pageHref("query")}>Query the metrics of this workspace</Link>
        </Section>
      )}
    </>
  );
}
