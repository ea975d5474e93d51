import { Badge } from "@mantine/core";
import { send } from "../../api/client";
import { useNodes, type Node } from "../../api/cluster";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatBytes, plural } from "../../lib/format";

function State({ node }: { node: Node }) {
  const { isShortOfRoom } = node;
  const state = node.impairment && node.state === "up" ? "impaired" : node.state;
  const color = state.includes("silent") ? "red" : state === "up" && !isShortOfRoom ? "green" : "orange";
  return <Badge color={color}>{state.replace("silent", "unreachable") + (isShortOfRoom ? ", low on disk" : "")}</Badge>;
}

const isLeaving = ({ state }: Node) => state.includes("drain");

/** A shard has three replicas, on different nodes. */
function effectOfDrain(node: Node, nodes: Node[]): string {
  const others = nodes.filter((other) => other !== node && !isLeaving(other));
  const down = others.filter(({ state }) => state === "silent").map(({ name }) => name);
  const wait = down.length > 0 ? ` The drain may wait for ${down.join(" and ")}, which cannot be reached.` : "";
  if (others.length === 0) return "No other node can take its replicas, so it cannot be drained.";
  if (others.length >= 3) return `Its ${plural(node.replicas, "replica")} will move to other nodes.${wait}`;
  const rest = `Only ${plural(others.length, "node")} will hold data, and the cluster will stop if ${others.length > 1 ? "either" : "it"} fails.`;
  return `Its replicas will be removed, and the cluster will have no redundancy. ${rest} To keep three replicas, add a node first.${wait}`;
}

function Drain({ node, nodes }: { node: Node; nodes: Node[] }) {
  const isDraining = isLeaving(node);
  const action = () => send(`cluster/nodes/${node.id}/drain`, { method: "POST", params: { cancel: isDraining ? "true" : undefined } });
  const label = isDraining ? "Cancel drain" : "Drain";
  return (
    <ActionDialog label={label} title={`${label}: ${node.name}`} isDangerous={!isDraining} action={action}>
      {isDraining ? "The node can receive replicas again." : effectOfDrain(node, nodes)}
    </ActionDialog>
  );
}

export function Nodes() {
  const { may } = useSession();
  return (
    <Section title="Nodes">
      <Loaded query={useNodes()}>
        {(nodes) => (
          <DataTable
            rows={nodes}
            rowKey={(node) => node.id}
            minWidth={600}
            empty="The cluster has no nodes."
            columns={[
              { title: "Node", cell: (node) => node.name },
              { title: "State", cell: (node) => <State node={node} /> },
              { title: "Address", cell: (node) => node.httpAddress },
              nodes.some((node) => node.zone) && { title: "Zone", cell: (node) => node.zone },
              { title: "Replicas", isNumeric: true, cell: (node) => node.replicas },
              { title: "Free disk", isNumeric: true, cell: (node) => (node.freeBytes === null ? "–" : formatBytes(node.freeBytes)) },
              may("flotilla:ChangeCluster") && { title: "", isNumeric: true, cell: (node) => <Drain node={node} nodes={nodes} /> },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
