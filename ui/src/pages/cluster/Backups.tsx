import { Button } from "@mantine/core";
import { send } from "../../api/client";
import { CLUSTER_REFRESH_MS } from "../../api/cluster";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatBytes, formatTime } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";

interface Job {
  kind: string;
  backup: string | null;
  state: string;
  started: string;
  error: string | null;
  bytes: number;
}

interface Backup {
  id: string;
  finished?: string;
  bytes?: number;
  error?: string;
  workspaces?: { id: string; alias: string | null }[];
  leftOut?: { workspace: string }[];
  withoutSilences?: { workspace: string }[];
  damage: string | null;
  verification: { error: string | null } | null;
}

function condition({ damage, error, leftOut = [], withoutSilences = [], verification }: Backup): string {
  const lacking = [...leftOut, ...withoutSilences].map(({ workspace }) => workspace);
  if (damage) return `Damaged: ${damage}`;
  if (error) return "Unreadable";
  if (lacking.length > 0) return `Incomplete: ${lacking.join(", ")}`;
  if (verification?.error) return `Verification failed: ${verification.error}`;
  return verification ? "Verified" : "Not verified";
}

export function Backups() {
  const { may } = useSession();
  const jobs = useData<Job[]>("cluster/backup-jobs", { refreshMs: CLUSTER_REFRESH_MS });
  // Listing reads the backup store, and fails if none is configured.
  const isListed = useParam("backups") === "1";
  const actions = (
    <>
      <Button size="compact-xs" variant="subtle" onClick={() => setParams({ backups: isListed ? null : "1" })}>
        {isListed ? "Hide" : "List"} stored backups
      </Button>
      {may("flotilla:CreateBackup") && (
        <ActionDialog label="Back up now" title="Back up the cluster?" action={() => send("cluster/backups", { method: "POST" })}>
          The backup is written to the configured location.
        </ActionDialog>
      )}
    </>
  );
  return (
    <Section title="Backups" actions={actions}>
      <Loaded query={jobs}>
        {(rows) => (
          <DataTable
            rows={rows.toReversed()}
            minWidth={640}
            empty="No backup job has run."
            columns={[
              { title: "Started", cell: ({ started }) => formatTime(started) },
              { title: "Job", cell: ({ kind }) => kind },
              { title: "Backup", cell: ({ backup }) => backup },
              { title: "State", cell: ({ state, error }) => (error ? `${state}: ${error}` : state) },
              { title: "Transferred", isNumeric: true, cell: ({ bytes }) => formatBytes(bytes) },
            ]}
          />
        )}
      </Loaded>
      {isListed && <StoredBackups />}
    </Section>
  );
}

function StoredBackups() {
  return (
    <Loaded query={useData<Backup[]>("cluster/backups")}>
      {(rows) => (
        <DataTable
          rows={rows.toReversed()}
          minWidth={640}
          empty="The store has no backups."
          columns={[
            { title: "Stored backup", cell: ({ id }) => id },
            { title: "Finished", cell: ({ finished, error }) => (finished ? formatTime(finished) : error) },
            { title: "Workspaces", cell: ({ workspaces }) => workspaces?.map(({ id, alias }) => alias ?? id).join(", ") },
            { title: "Condition", cell: condition },
            { title: "Size", isNumeric: true, cell: ({ bytes }) => bytes !== undefined && formatBytes(bytes) },
          ]}
        />
      )}
    </Loaded>
  );
}
