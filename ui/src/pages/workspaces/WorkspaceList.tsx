import { Badge, Group, Text, TextInput } from "@mantine/core";
import { useInstant } from "../../api/prometheus";
import { useSession, type Caller } from "../../app/session";
import { useMayQuerySystem } from "../../app/system";
import { DataTable, type Column } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Failure } from "../../components/Loaded";
import { formatCount, plural } from "../../lib/format";
import { pageHref, setParams, useParam, useParams } from "../../lib/url";

type Workspace = Caller["workspaces"][number];

/** The usage columns, and their queries in the workspace `system`. */
const USAGE = {
  "Active series": "max by (workspace) (flotilla_workspace_active_series)",
  "Samples/s": "sum by (workspace) (rate(flotilla_ingest_samples_total[1m]))",
  "Discarded/s": "sum by (workspace) (rate(flotilla_discarded_samples_total[1m]))",
  "Samples stored": "max by (workspace) (flotilla_workspace_stored_samples)",
};

function useUsage(title: keyof typeof USAGE, isEnabled: boolean) {
  const { data, error } = useInstant("system", USAGE[title], isEnabled);
  return { title, error, values: new Map(data?.map(({ metric, value }) => [metric.workspace, value])), isLoaded: data !== undefined };
}

export function WorkspaceList() {
  const { workspaces, workspace } = useSession();
  const [params, search, hasUsage] = [useParams(), useParam("search"), useMayQuerySystem()];
  const usage = [
    useUsage("Active series", hasUsage),
    useUsage("Samples/s", hasUsage),
    useUsage("Discarded/s", hasUsage),
    useUsage("Samples stored", hasUsage),
  ];
  const usageColumns = usage.map(({ title, values, isLoaded }): Column<Workspace> => {
    // A counter has no series before its first increase. A workspace without any series is unknown.
    const valueOf = ({ id }: Workspace) => values.get(id) ?? (isLoaded && usage.some((other) => other.values.has(id)) ? 0 : NaN);
    return { title, isNumeric: true, sortBy: valueOf, cell: (row) => (Number.isNaN(valueOf(row)) ? "–" : formatCount(valueOf(row))) };
  });
  const words = search.toLowerCase().split(" ");
  const rows = workspaces.filter(({ id, alias }) => words.every((word) => `${id} ${alias ?? ""}`.toLowerCase().includes(word)));
  return (
    <>
      <Group gap="xs">
        <TextInput
          size="xs"
          w={260}
          type="search"
          aria-label="Search workspaces"
          placeholder="Search by alias or ID"
          value={search}
          onChange={(event) => setParams({ search: event.target.value }, true)}
        />
        <Text size="sm" c="dimmed">
          {search && `${formatCount(rows.length)} of `}
          {plural(workspaces.length, "workspace")}
        </Text>
      </Group>
      <Failure error={usage.find(({ error }) => error)?.error ?? null} />
      <DataTable
        rows={rows}
        rowKey={({ id }) => id}
        pageSize={10}
        minWidth={hasUsage ? 760 : 0}
        sort={params.get("sort") ?? "alias"}
        onSort={(sort) => setParams({ sort }, true)}
        empty={search ? "No workspace matches." : "There is no workspace that you may see."}
        columns={[
          {
            title: "Alias",
            sortBy: ({ id, alias }) => alias || id,
            cell: ({ id, alias }) => (
              <span style={{ overflowWrap: "anywhere" }}>
                <Link href={pageHref("workspaces", { ...Object.fromEntries(params), workspace: id })}>{alias || id}</Link>{" "}
                {id === workspace && <Badge>selected</Badge>}
              </span>
            ),
          },
          { title: "ID", sortBy: ({ id }) => id, cell: ({ id }) => <span className="mono">{id}</span> },
          ...(hasUsage ? usageColumns : []),
        ]}
      />
    </>
  );
}
