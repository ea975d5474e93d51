import { Group } from "@mantine/core";
import { path, send } from "../../api/client";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog, DialogButton } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { formatTime } from "../../lib/format";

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
  const list = useData<{ removals: Removal[] }>(`${useSession().base}/undo`, { refreshMs: 60_000 });
  return (
    <Section title="Removed samples">
      <Loaded query={list}>
        {({ removals }) => (
          <DataTable
            rows={removals}
            empty="No recent delete, lowered retention or new retention rule."
            minWidth={600}
            columns={[
              { title: "Change", cell: ({ description }) => description },
              { title: "Time", cell: ({ time }) => formatTime(time) },
              { title: "By", cell: ({ author }) => author },
              { title: "State", cell: stateOf },
              { title: "", cell: (removal) => removal.state === "pending" && <RemovalActions key={removal.id} {...removal} /> },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}

const nameOf = ({ kind, namespace }: Version) => (namespace === null ? kind : `${kind} ${namespace}`);

function VersionText({ id, hasText }: { id: number; hasText: boolean }) {
  const details = useData<{ text: string; diff: string }>(`${useSession().base}/${path`versions/${id}`}`);
  return (
    <Loaded query={details}>
      {({ text, diff }) => (
        <>
          <Snippet title="What a revert changes" text={diff || "Nothing, unless in secrets."} />
          {hasText && <Snippet title="This version" text={text} />}
        </>
      )}
    </Loaded>
  );
}

function VersionActions(version: Version) {
  const { base, may } = useSession();
  const revert = () => send(`${base}/${version.revertPath}`, { method: "POST" });
  return (
    <Group gap="xs" wrap="nowrap">
      <DialogButton label="Show" title={`Version ${version.id} of ${nameOf(version)}`}>
        {() => <VersionText id={version.id} hasText />}
      </DialogButton>
      {may(REVERT_ACTIONS[version.kind] ?? "") && (
        <ActionDialog label="Revert" title={`Revert ${nameOf(version)} to version ${version.id}?`} action={revert}>
          <VersionText id={version.id} hasText={false} />
        </ActionDialog>
      )}
    </Group>
  );
}

export function Versions() {
  const list = useData<{ versions: Version[] }>(`${useSession().base}/versions`, { refreshMs: 60_000 });
  return (
    <Section title="Earlier configuration">
      <Loaded query={list}>
        {({ versions }) => (
          <DataTable
            rows={versions}
            empty="No earlier versions of rules, Alertmanager configuration, ingest rules or forwarding."
            minWidth={600}
            columns={[
              { title: "Version", isNumeric: true, cell: ({ id }) => id },
              { title: "Of", cell: nameOf },
              { title: "Replaced", cell: ({ replacedAt }) => formatTime(replacedAt) },
              { title: "By", cell: ({ replacedBy }) => replacedBy },
              { title: "", cell: (version) => <VersionActions key={version.id} {...version} /> },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
