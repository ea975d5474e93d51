import { Group } from "@mantine/core";
import { isConflict, path, send, preconditionOf } from "../../api/client";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog, DialogButton, type Fields } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { formatPrincipal, formatTime } from "../../lib/format";

interface Removal {
  id: number;
  kind: string;
  description: string;
  author: string | null;
  time: string;
  until: string;
  state: string;
  cause: string | null;
  path: string;
}

interface Version {
  id: number;
  kind: string;
  namespace: string | null;
  replacedBy: string | null;
  replacedAt: string;
  revertPath: string;
}

const UNDO_ACTIONS: Record<string, string> = {
  deletes: "aps:DeleteSeries",
  retention: "aps:UpdateWorkspaceConfiguration",
  "retention-rules": "aps:PutRetentionRules",
};

const REVERT_ACTIONS: Record<string, string> = {
  rules: "aps:PutRulerConfig",
  alertmanager: "aps:PutAlertManagerDefinition",
  "ingest-rules": "aps:PutIngestRules",
  forwarding: "aps:PutForwarding",
};

function stateOf({ state, until, cause }: Removal): string {
  if (state === "pending") return `can be undone until ${formatTime(until)}`;
  return cause ? `${state}, because ${cause}` : state;
}

function RemovalActions({ kind, description, path: route }: Removal) {
  const { base, may } = useSession();
  const action = UNDO_ACTIONS[kind] ?? "";
  const decide = (method: string) => () => send(`${base}/${route}`, { method });
  return (
    <Group gap="xs" wrap="nowrap">
      {may(action) && (
        <ActionDialog label="Undo" title="Bring these samples back?" action={decide("POST")}>
          This undoes the {description}. Samples that were written again keep their new values.
        </ActionDialog>
      )}
      {may(kind === "deletes" ? "aps:CleanTombstones" : action) && (
        <ActionDialog isDangerous label="Purge" title="Remove these samples for good?" action={decide("DELETE")}>
          Afterwards, the {description} cannot be undone.
        </ActionDialog>
      )}
    </Group>
  );
}

export function Removals() {
  const list = useData<{ removals: Removal[] }>(`${useSession().base}/undo`);
  return (
    <Section title="Removed samples">
      <Loaded query={list}>
        {({ removals }) => (
          <DataTable
            rows={removals}
            rowKey={({ id }) => id}
            empty="No recent delete, lowered retention or new retention rule."
            minWidth={600}
            columns={[
              { title: "Change", cell: ({ description }) => description },
              { title: "Time", cell: ({ time }) => formatTime(time) },
              { title: "By", cell: ({ author }) => formatPrincipal(author) },
              { title: "State", cell: stateOf },
              { title: "", cell: (removal) => removal.state === "pending" && <RemovalActions {...removal} /> },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}

const nameOf = ({ kind, namespace }: Version) => (namespace === null ? kind : `${kind} ${namespace}`);

function VersionText({ id, hasText }: { id: number; hasText: boolean }) {
  const route = useSession().base + path`/versions/${id}`;
  const details = useData<{ text: string; diff: string; currentEtag: string | null }>(route, { refreshMs: false });
  return (
    <Loaded query={details}>
      {({ text, diff, currentEtag }) => (
        <>
          <input type="hidden" name="precondition" value={JSON.stringify(preconditionOf(currentEtag))} />
          <Snippet title="What a revert changes" text={diff || "Nothing, unless in secrets."} />
          {hasText && <Snippet title="This version" text={text} />}
        </>
      )}
    </Loaded>
  );
}

function VersionActions(version: Version) {
  const { base, may } = useSession();
  const revert = async (field: Fields) => {
    if (!field("precondition")) throw new Error("Wait until the changes are shown.");
    await send(`${base}/${version.revertPath}`, { method: "POST", headers: JSON.parse(field("precondition")) as Record<string, string> });
  };
  return (
    <Group gap="xs" wrap="nowrap">
      <DialogButton label="Show" title={`Version ${version.id} of ${nameOf(version)}`}>
        {() => <VersionText id={version.id} hasText />}
      </DialogButton>
      {may(REVERT_ACTIONS[version.kind] ?? "") && (
        <ActionDialog label="Revert" title={`Revert ${nameOf(version)} to version ${version.id}?`} action={revert}>
          {(error) => (
            <>
              {isConflict(error) && <b>Nothing was reverted. Check the changes again.</b>}
              <VersionText id={version.id} hasText={false} />
            </>
          )}
        </ActionDialog>
      )}
    </Group>
  );
}

export function Versions() {
  const list = useData<{ versions: Version[] }>(`${useSession().base}/versions`);
  return (
    <Section
      title="Earlier configuration"
      note="A revert replaces a whole namespace. To bring back one group, use the Rules tab of the Alerts page."
    >
      <Loaded query={list}>
        {({ versions }) => (
          <DataTable
            rows={versions}
            rowKey={({ id }) => id}
            empty="No earlier versions of rules, Alertmanager configuration, ingest rules or forwarding."
            minWidth={600}
            columns={[
              { title: "Version", isNumeric: true, cell: ({ id }) => id },
              { title: "Of", cell: nameOf },
              { title: "Replaced", cell: ({ replacedAt }) => formatTime(replacedAt) },
              { title: "By", cell: ({ replacedBy }) => formatPrincipal(replacedBy) },
              { title: "", cell: (version) => <VersionActions {...version} /> },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
