import { SimpleGrid } from "@mantine/core";
import { apiRoot } from "../../api/client";
import { useSession } from "../../app/session";
import { DataTable } from "../../components/DataTable";
import { Section, Stat } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { formatBytes, formatCount, plural } from "../../lib/format";
import type { Recommendation, Report } from "./types";

function describe({ remedy }: Recommendation) {
  if (remedy.type === "drop") return "Drop new samples";
  if (remedy.type === "retention") return `Keep for ${plural(remedy.days, "day")}`;
  return (
    <>
      Record <span className="mono">{remedy.expr}</span> as <span className="mono">{remedy.record}</span>
    </>
  );
}

function describeSavings({ savings: { series, bytes, seriesReadPerDay } }: Recommendation): string {
  const parts = [
    series > 0 && `${formatCount(series)} series`,
    bytes > 0 && formatBytes(bytes),
    seriesReadPerDay > 0 && `up to ${formatCount(seriesReadPerDay)} series read per day`,
  ];
  return parts.filter(Boolean).join(", ");
}

export function Recommendations({ report: { recommendations, unreadRules, isObserved, tiers } }: { report: Report }) {
  const { workspace } = useSession();
  const total = (figure: "series" | "bytes") => recommendations.reduce((sum, { savings }) => sum + savings[figure], 0);
  return (
    <>
      {recommendations.length > 0 && (
        <SimpleGrid cols={2}>
          <Stat label="Series to save" value={formatCount(total("series"))} note="Active series" />
          <Stat
            label={tiers ? "Storage to save" : "Disk space to save"}
            value={formatBytes(total("bytes"))}
            note="On one replica, over the whole retention period"
          />
        </SimpleGrid>
      )}
      <Section title="Recommendations">
        <DataTable
          rows={recommendations}
          pageSize={25}
          minWidth={600}
          empty={isObserved ? "There is nothing to recommend." : "Recommendations appear at the end of the observation period."}
          columns={[
            { title: "Metrics", cell: ({ metrics }) => <span className="mono">{metrics.join(", ")}</span> },
            { title: "Rule", cell: describe },
            { title: "Predicted saving", isNumeric: true, cell: describeSavings },
          ]}
        />
        {recommendations.length > 0 && (
          <Snippet
            title="Write a plan to review. Nothing changes until you apply it."
            text={`flotilla ctl --url ${apiRoot.replace(/\/$/, "")} cost plan --workspace ${workspace} > plan.yml`}
          />
        )}
      </Section>
      {unreadRules.length > 0 && (
        <Section
          title="Unread recording rules"
          note="Nothing reads their output. A drop rule does not stop them: delete them to save their series."
        >
          <DataTable
            rows={unreadRules}
            pageSize={10}
            empty=""
            columns={[{ title: "Rule", cell: (name) => <span className="mono">{name}</span> }]}
          />
        </Section>
      )}
    </>
  );
}
