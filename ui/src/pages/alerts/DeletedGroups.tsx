import { isConflict, send, preconditionOf } from "../../api/client";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Snapshot } from "../../components/Freshness";
import { Section } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { formatPrincipal, formatTime } from "../../lib/format";
import { ruleRoute } from "./ruleRoute";

interface DeletedGroup {
  name: string;
  text: string;
  /** The last version of its namespace that had it. */
  version: { namespace: string; replacedAt: string; replacedBy: string | null };
}

const titleOf = ({ name, version }: DeletedGroup) => `${version.namespace} / ${name}`;

export function DeletedGroups() {
  const { base, may } = useSession();
  const list = useData<{ deletedGroups?: DeletedGroup[] }>(`${base}/versions`, { params: { deleted_groups: "true" }, refreshMs: false });
  const restoration = (group: DeletedGroup) => {
    const restore = async () => {
      await send(ruleRoute(base, group.version.namespace), { yaml: group.text, headers: preconditionOf(null) }).catch((error: unknown) => {
        const exists = isConflict(error);
        throw exists ? new Error("Nothing was restored, because the namespace now has another group of this name.") : error;
      });
    };
    return (
      <ActionDialog label="Restore" title={`Restore ${titleOf(group)}?`} action={restore}>
        The other groups of the namespace stay as they are.
        <Snippet title="The group" text={group.text} />
      </ActionDialog>
    );
  };
  return (
    <Section
      title="Deleted groups"
      note="The groups that only an earlier version of their namespace has. That includes renamed and moved ones."
    >
      <Snapshot query={list}>
        {({ deletedGroups = [] }) => (
          <DataTable
            rows={deletedGroups}
            rowKey={titleOf}
            pageSize={10}
            minWidth={600}
            empty="No earlier version has a group that is missing now."
            columns={[
              { title: "Group", cell: (group) => <span className="user-text">{titleOf(group)}</span> },
              { title: "Deleted", cell: ({ version }) => formatTime(version.replacedAt) },
              { title: "By", cell: ({ version }) => formatPrincipal(version.replacedBy) },
              may("aps:PutRulerConfig") && { title: "", isNumeric: true, cell: restoration },
            ]}
          />
        )}
      </Snapshot>
    </Section>
  );
}
