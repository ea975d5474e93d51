import { Alert, Text } from "@mantine/core";
import { useData } from "../../api/hooks";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatBytes, formatCount, formatDuration, plural } from "../../lib/format";

interface Workspace {
  id: string;
  afterSeconds: number | null;
  localDays: number;
  localBytes: number;
  coldDays: number;
  coldBytes: number;
  waitingDays: number;
  thawingDays: number;
  damaged: { day: string; shard: number; error: string }[];
  lastError: string | null;
  unansweredShards: number[];
}

interface Status {
  isConfigured: boolean;
  isReadOnly: boolean;
  storeId: string | null;
  problems: string[];
  workspaces: Workspace[];
}

/** Each request asks all nodes. */
const REFRESH_MS = 10_000;
const DAMAGED_MAX = 5;

function State({ waitingDays, thawingDays, damaged, lastError, unansweredShards }: Workspace) {
  const work = [
    waitingDays > 0 && `${plural(waitingDays, "day")} to move to the store`,
    thawingDays > 0 && `${plural(thawingDays, "day")} to return to the disks`,
  ].filter(Boolean);
  const faults = [
    ...damaged.slice(0, DAMAGED_MAX).map(({ day, shard, error }) => `${day} is damaged in shard ${shard}: ${error}`),
    ...(damaged.length > DAMAGED_MAX ? [`and ${damaged.length - DAMAGED_MAX} more`] : []),
    ...(unansweredShards.length > 0 ? [`The figures lack ${plural(unansweredShards.length, "shard")} without an answer`] : []),
    ...(lastError ? [lastError] : []),
  ];
  return (
    <>
      {work.join(", ") || (faults.length === 0 && "up to date")}
      {faults.map((fault) => (
        <Text key={fault} size="xs" c="red">
          {fault}
        </Text>
      ))}
    </>
  );
}

function Details({ isConfigured, isReadOnly, storeId, problems, workspaces }: Status) {
  const unused = isConfigured
    ? "The cold store is not in use yet."
    : "All days are on the disks. To move old ones to a bucket, set --cold.url.";
  return (
    <>
      {problems.map((problem) => (
        <Alert key={problem} color="orange" style={{ overflowWrap: "anywhere" }}>
          {problem}
        </Alert>
      ))}
      {isReadOnly && <Text size="sm">The store is read-only.</Text>}
      <DataTable
        rows={storeId === null ? [] : workspaces}
        pageSize={20}
        minWidth={720}
        empty={unused}
        columns={[
          { title: "Workspace", cell: ({ id }) => id },
          { title: "Cold after", cell: ({ afterSeconds }) => (afterSeconds === null ? "off" : formatDuration(afterSeconds)) },
          { title: "Local days", isNumeric: true, cell: ({ localDays }) => formatCount(localDays) },
          { title: "Size per replica", isNumeric: true, cell: ({ localBytes }) => formatBytes(localBytes) },
          { title: "Cold days", isNumeric: true, cell: ({ coldDays }) => formatCount(coldDays) },
          {
            title: "Size in store",
            isNumeric: true,
            cell: ({ coldBytes }) => formatBytes(coldBytes),
            sortBy: ({ coldBytes }) => coldBytes,
          },
          { title: "State", cell: (workspace) => <State {...workspace} /> },
        ]}
      />
    </>
  );
}

export function ColdTier() {
  return (
    <Section title="Cold tier">
      <Loaded query={useData<Status>("cluster/cold", { refreshMs: REFRESH_MS })}>{(status) => <Details {...status} />}</Loaded>
    </Section>
  );
}
