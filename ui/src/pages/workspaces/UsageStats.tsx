import { Alert, Progress, SimpleGrid } from "@mantine/core";
import { useData } from "../../api/hooks";
import { useInstant } from "../../api/prometheus";
import { useSession } from "../../app/session";
import { useMayQuerySystem } from "../../app/system";
import { Loaded } from "../../components/Loaded";
import { Stat } from "../../components/Section";
import { formatCount, formatExact } from "../../lib/format";
import type { Limits, Usage } from "./types";

function Metered({ label, used, limit }: { label: string; used: number; limit: number | null | undefined }) {
  const percent = limit ? (100 * used) / limit : 0;
  const note = limit ? (
    <>
      {Math.round(percent)}% of {formatExact(limit)}
      <Progress aria-label={label} value={percent} color={percent > 90 ? "red" : undefined} />
    </>
  ) : (
    limit === null && "no workspace limit"
  );
  return <Stat label={label} value={formatCount(used)} note={note} />;
}

export function UsageStats() {
  const { base, may, workspace } = useSession();
  const usage = useData<Usage>(`${base}/usage`, { refreshMs: 60_000 });
  const limits = useData<Limits>(`${base}/limits`, { enabled: may("aps:GetWorkspaceLimits") }).data;
  const rate = useInstant(
    "system",
    `sum(rate(flotilla_ingest_samples_total{workspace=${JSON.stringify(workspace)}}[1m]))`,
    useMayQuerySystem(),
  );
  return (
    <Loaded query={usage}>
      {(used) => (
        <>
          <SimpleGrid cols={{ base: 2, md: 5 }}>
            <Metered label="Active series" used={used.active_series} limit={limits?.max_series} />
            {rate.data && <Metered label="Samples per second" used={rate.data[0]?.value ?? 0} limit={limits?.ingestion_rate} />}
            <Stat label="Samples ingested" value={formatCount(used.ingested_samples)} />
            <Stat label="Samples stored" value={formatCount(used.stored_samples)} />
            <Stat label="Samples queried" value={formatCount(used.queried_samples)} />
          </SimpleGrid>
          {Object.keys(used.discarded_samples).length > 0 && (
            <Alert color="orange" title="Discarded samples">
              {Object.entries(used.discarded_samples)
                .map(([reason, count]) => `${reason}: ${formatCount(count)}`)
                .join(", ")}
            </Alert>
          )}
        </>
      )}
    </Loaded>
  );
}
