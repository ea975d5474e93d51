import { useNodes } from "../../api/cluster";
import { useSession } from "../../app/session";
import { Backups } from "./Backups";
import { Changes } from "./Changes";
import { ColdTier } from "./ColdTier";
import { Nodes } from "./Nodes";
import { RunningQueries } from "./RunningQueries";
import { Shards } from "./Shards";

export default function ClusterPage() {
  const { may } = useSession();
  const nodes = useNodes(may("flotilla:ReadCluster")).data ?? [];
  return (
    <>
      {may("flotilla:ReadCluster") && (
        <>
          <Nodes />
          <Shards nodes={nodes} />
          <Changes nodes={nodes} />
          <ColdTier />
        </>
      )}
      {may("flotilla:ListAllQueries") && <RunningQueries />}
      {may("flotilla:ListBackups") && <Backups />}
    </>
  );
}
