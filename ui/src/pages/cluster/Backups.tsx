import { Button, Text } from "@mantine/core";
import { useRef } from "react";
import { fetchData, send } from "../../api/client";
import { CLUSTER_REFRESH_MS } from "../../api/cluster";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog, type Action } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Snapshot } from "../../components/Freshness";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatBytes, formatTime } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";

interface Omission {
  workspace: string;
  reason: string;
}

/** What a job or a backup lacks. */
interface Omissions {
  leftOut?: Omission[];
  withoutSilences?: Omission[];
  gaps?: { message: string }[];
}

interface Job extends Omissions {
  kind: string;
  backup: string | null;
  state: string;
  started: string;
  error: string | null;
  bytes: number;
}

interface Backup extends Omissions {
  id: string;
  finished?: string;
  bytes?: number;
  error?: string;
  workspaces?: { id: string; alias: string | null }[];
  damage?: string | null;
  verification?: { started: string; error: string | null } | null;
}

const FAULTS_MAX = 5;

const faultsOf = ({ leftOut = [], withoutSilences = [], gaps = [] }: Omissions) => [
  ...leftOut.map(({ workspace, reason }) => `Left out ${workspace}: ${reason}`),
  ...withoutSilences.map(({ workspace, reason }) => `Left out the silences and saved pages of ${workspace}: ${reason}`),
  ...gaps.map(({ message }) => message),
];

function State({ state, faults }: { state: string; faults: string[] }) {
  const more = faults.length > FAULTS_MAX ? [`and ${faults.length - FAULTS_MAX} more`] : [];
  return (
    <>
      {state}
      {[...faults.slice(0, FAULTS_MAX), ...more].map((fault) => (
        <Text key={fault} size="xs" c="red">
          {fault}
        </Text>
      ))}
    </>
  );
}

function JobState(job: Job) {
  const faults = faultsOf(job);
  const state = job.state === "succeeded" && faults.length > 0 ? "incomplete" : job.state;
  return <State state={job.error ? `${state}: ${job.error}` : state} faults={faults} />;
}

function Condition(backup: Backup) {
  const { damage, verification } = backup;
  const failure = damage ?? verification?.error;
  const faults = [...(failure ? [failure] : []), ...faultsOf(backup)];
  const checked = verification
    ? `${verification.error ? "verification failed" : "verified"} ${formatTime(verification.started)}`
    : "not verified";
  return <State state={damage ? "damaged" : checked} faults={faults} />;
}

export function Backups() {
  const { may } = useSession();
  const jobs = useData<Job[]>("cluster/backup-jobs", { refreshMs: CLUSTER_REFRESH_MS });
  // Listing reads the backup store, and fails if none is configured.
  const isListed = useParam("backups") === "1";
  // By the key of a request, the start of the last backup before its first attempt.
  const before = useRef(new Map<string, string | undefined>());
  const backUp: Action = async (_, key) => {
    const last = (await fetchData<Job[]>("cluster/backup-jobs")).findLast(({ kind }) => kind === "create")?.started;
    if (!before.current.has(key)) before.current.set(key, last);
    if (before.current.get(key) === last) await send("cluster/backups", { method: "POST" });
  };
  const actions = (
    <>
      <Button size="compact-xs" variant="subtle" onClick={() => setParams({ backups: isListed ? null : "1" })}>
        {isListed ? "Hide" : "List"} stored backups
      </Button>
      {may("flotilla:CreateBackup") && (
        <ActionDialog label="Back up now" title="Back up the cluster?" action={backUp}>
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
              { title: "State", cell: (job) => <JobState {...job} /> },
              { title: "Transferred", isNumeric: true, cell: ({ bytes }) => formatBytes(bytes) },
            ]}
          />
        )}
      </Loaded>
      {isListed && <StoredBackups key={JSON.stringify(jobs.data?.map(({ started, state }) => [started, state]))} />}
    </Section>
  );
}

/** The list is read again whenever a job changes its state. */
function StoredBackups() {
  return (
    <Snapshot query={useData<Backup[]>("cluster/backups", { refreshMs: false })}>
      {(rows) => (
        <DataTable
          rows={rows.toReversed()}
          minWidth={640}
          empty="The store has no backups."
          columns={[
            { title: "Stored backup", cell: ({ id }) => id },
            { title: "Finished", cell: ({ finished, error }) => (finished ? formatTime(finished) : error) },
            { title: "Workspaces", cell: ({ workspaces }) => workspaces?.map(({ id, alias }) => alias ?? id).join(", ") },
            { title: "Condition", cell: (backup) => <Condition {...backup} /> },
            { title: "Size", isNumeric: true, cell: ({ bytes }) => bytes !== undefined && formatBytes(bytes) },
          ]}
        />
      )}
    </Snapshot>
  );
}
