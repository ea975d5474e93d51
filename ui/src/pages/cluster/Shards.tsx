import { Badge, Group, NativeSelect, Text, TextInput } from "@mantine/core";
import { path, send } from "../../api/client";
import { CLUSTER_REFRESH_MS, useWorkspaceShards, type Node, type Shard } from "../../api/cluster";
import { useData } from "../../api/hooks";
import { useInstant } from "../../api/prometheus";
import { useSession } from "../../app/session";
import { useMayQuerySystem } from "../../app/system";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatCount } from "../../lib/format";

/** The nodes record their metrics at different moments, so only indexes of the same node are compared. */
const LAG_QUERY = "last_over_time(flotilla_raft_commit_index[1m]) - last_over_time(flotilla_raft_applied_index[1m]) > 0";

function Replica({ shard, node, lag }: { shard: Shard; node: Node; lag?: number }) {
  const replica = shard.replicas.find(({ store }) => store === node.id);
  if (!replica) return null;
  if (replica.is_lost || node.state.includes("silent")) return <Badge color="red">{replica.is_lost ? "lost" : "unreachable"}</Badge>;
  const role =
    shard.leader === node.id ? "leader" : replica.role !== "voter" ? replica.role : shard.leader === null ? "no leader" : "follower";
  return (
    <Group gap={4} wrap="nowrap">
      <Badge color={role === "leader" ? "blue" : role === "follower" ? "gray" : "orange"}>{role}</Badge>
      {lag !== undefined && <Text size="xs">lag {formatCount(lag)}</Text>}
    </Group>
  );
}

function Move({ shard, nodes }: { shard: Shard; nodes: Node[] }) {
  const holds = (node: Node) => shard.replicas.some(({ store }) => store === node.id);
  const options = (list: Node[]) => list.map(({ id, name }) => ({ value: String(id), label: name }));
  const [holders, targets] = [nodes.filter(holds), nodes.filter((node) => !holds(node))];
  const post = (verb: string) => (field: Fields) =>
    send(`cluster/shards/${shard.id}/${verb}`, { method: "POST", params: { from: field("from"), to: field("to") } });
  return (
    <>
      <ActionDialog label="Leader" title={`Transfer the leadership of shard ${shard.id}`} confirm="Transfer" action={post("leader")}>
        <NativeSelect name="to" label="New leader" data={options(holders.filter(({ id }) => id !== shard.leader))} required />
      </ActionDialog>
      <ActionDialog label="Move" title={`Move a replica of shard ${shard.id}`} action={post("move")}>
        {targets.length > 0
          ? "The replica is copied first, so the shard stays available."
          : "Every node has a replica already. Add a node first."}
        <NativeSelect name="from" label="From" data={options(holders)} required />
        <NativeSelect name="to" label="To" data={options(targets)} required />
      </ActionDialog>
    </>
  );
}

function Scale() {
  const { workspace } = useSession();
  const shards = useWorkspaceShards().data?.find(({ id }) => id === workspace)?.shards;
  const action = (field: Fields) =>
    send(path`cluster/workspaces/${workspace}/scale`, { method: "POST", params: { shards: field("shards") } });
  return (
    <ActionDialog label="Scale workspace" title={`Scale workspace ${workspace}`} confirm="Scale" action={action}>
      New samples are spread over the new number of shards after a delay, by default 15 minutes. Stored samples stay where they are.
      <TextInput data-autofocus name="shards" label="Shards" type="number" min={1} required defaultValue={shards} />
    </ActionDialog>
  );
}

export function Shards({ nodes }: { nodes: Node[] }) {
  const { may, workspaces } = useSession();
  const shards = useData<Shard[]>("cluster/shards", { refreshMs: CLUSTER_REFRESH_MS });
  const lags = useInstant("system", LAG_QUERY, useMayQuerySystem()).data;
  const lagOf = (shard: Shard, node: Node) =>
    lags?.find(({ metric }) => metric.group === String(shard.id) && metric.instance === node.name)?.value;
  const count = (value: number | null) => (value === null ? "–" : formatCount(value));
  return (
    <Section
      title="Shards"
      note="A replica shows a lag if it has committed log entries that it has not applied yet."
      actions={may("flotilla:ChangeCluster") && <Scale />}
    >
      <Loaded query={shards}>
        {(rows) => (
          <DataTable
            rows={rows}
            rowKey={(shard) => shard.id}
            minWidth={480 + 90 * nodes.length}
            empty="The cluster has no shards."
            columns={[
              { title: "Shard", cell: (shard) => shard.id },
              { title: "Workspace", cell: ({ workspace }) => workspaces.find(({ id }) => id === workspace)?.alias ?? workspace },
              ...nodes.map((node) => ({
                title: node.name,
                cell: (shard: Shard) => <Replica shard={shard} node={node} lag={lagOf(shard, node)} />,
              })),
              { title: "Series", isNumeric: true, cell: (shard) => count(shard.series) },
              { title: "Samples/s", isNumeric: true, cell: (shard) => count(shard.samplesPerSecond) },
              may("flotilla:ChangeCluster") && { title: "", isNumeric: true, cell: (shard) => <Move shard={shard} nodes={nodes} /> },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
