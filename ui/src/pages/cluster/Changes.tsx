import { path, send } from "../../api/client";
import { CLUSTER_REFRESH_MS, useWorkspaceShards, type Node } from "../../api/cluster";
import { useData } from "../../api/hooks";
import { useAliases } from "../../app/aliases";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { serverNowMs } from "../../lib/clock";
import { formatTime, plural } from "../../lib/format";

type Operator =
  | { kind: "replicas"; shard: number; from: number[]; to: number[]; began_ms: number }
  | { kind: "drain"; name: string; replicas: number }
  | { kind: "scale"; workspace: string; shards: number };

/** Returns a sentence, and the route that cancels the change. */
function describe(operator: Operator, nodes: Node[]): { text: string; cancel?: string } {
  const names = (ids: number[]) => ids.map((id) => nodes.find((node) => node.id === id)?.name ?? id).join(", ") || "none";
  switch (operator.kind) {
    case "replicas":
      return {
        text: `Shard ${operator.shard}: adding ${names(operator.to)}, removing ${names(operator.from)}, since ${formatTime(operator.began_ms)}`,
        cancel: `cluster/operators/${operator.shard}/cancel`,
      };
    case "drain":
      return { text: `Draining ${operator.name}: ${plural(operator.replicas, "replica")} left` };
    case "scale":
      return {
        text: `Scaling ${operator.workspace} to ${plural(operator.shards, "shard")}`,
        cancel: path`cluster/workspaces/${operator.workspace}/scale/cancel`,
      };
    default:
      return { text: JSON.stringify(operator) };
  }
}

export function Changes({ nodes }: { nodes: Node[] }) {
  const { may } = useSession();
  const operators = useData<Operator[]>("cluster/operators", { refreshMs: CLUSTER_REFRESH_MS });
  const [workspaces, withAliases] = [useWorkspaceShards(), useAliases()];
  // The shards have agreed on these, so they are no longer operators.
  const scheduled = (workspaces.data ?? []).flatMap(({ id, generations }) =>
    generations
      .filter(({ from_ms }) => from_ms > serverNowMs())
      .map(({ from_ms, shards }) => ({
        text: `Scaling ${id} to ${plural(shards.length, "shard")} at ${formatTime(from_ms)}`,
        cancel: undefined,
      })),
  );
  const isRunning = (operator: Operator) => operator.kind !== "drain" || operator.replicas > 0;
  return (
    <Section title="Changes in progress">
      <Loaded query={operators}>
        {(rows) => (
          <Loaded query={workspaces}>
            {() => (
              <DataTable
                rows={[...rows.filter(isRunning).map((operator) => describe(operator, nodes)), ...scheduled]}
                rowKey={({ text, cancel }) => cancel ?? text}
                empty="Nothing is being moved, drained or scaled."
                columns={[
                  { title: "Change", cell: ({ text }) => withAliases(text) },
                  may("flotilla:ChangeCluster") && {
                    title: "",
                    isNumeric: true,
                    cell: ({ text, cancel }) =>
                      cancel && (
                        <ActionDialog
                          label="Cancel change"
                          title="Cancel this change?"
                          isDangerous
                          action={() => send(cancel, { method: "POST" })}
                        >
                          {text}
                        </ActionDialog>
                      ),
                  },
                ]}
              />
            )}
          </Loaded>
        )}
      </Loaded>
    </Section>
  );
}
