import { Badge, Group, NativeSelect, Text } from "@mantine/core";
import { useData } from "../../api/hooks";
import { useAliases } from "../../app/aliases";
import { useSession } from "../../app/session";
import { DataTable } from "../../components/DataTable";
import { CommitInput, TimeInput } from "../../components/Form";
import { Snapshot } from "../../components/Freshness";
import { Section } from "../../components/Section";
import { formatPrincipal, formatTime } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";

const RECORDS_MAX = 1000;

const KINDS = [
  { value: "", label: "All but reads", kinds: ["change", "session", "denial"] },
  { value: "change", label: "Changes", kinds: ["change"] },
  { value: "denial", label: "Denied requests", kinds: ["denial"] },
  { value: "session", label: "Assumed roles", kinds: ["session"] },
  { value: "read", label: "Reads", kinds: ["read"] },
  { value: "all", label: "All", kinds: [] },
];

interface AuditRecord {
  number: number;
  time: string;
  action: string;
  resource?: string;
  sourceIp?: string;
  status: number;
  outcome?: "unknown";
  command?: string;
  target?: Record<string, string>;
  issuedKeyId?: string;
  who: { principal?: string; subject?: string; issuer?: string };
  decision: { isAllowed: boolean };
}

function Request({ action, resource, command, target = {}, issuedKeyId }: AuditRecord) {
  const names = Object.entries({ ...target, ...(issuedKeyId && { "issued key": issuedKeyId }) }).map(([kind, name]) => `${kind}: ${name}`);
  const details = [resource && formatPrincipal(resource), command, ...names].filter(Boolean).join(", ");
  return (
    <div style={{ overflowWrap: "anywhere" }}>
      {action}
      <Text size="xs" c="dimmed" title={details}>
        {useAliases()(details)}
      </Text>
    </div>
  );
}

function Result({ decision, status, outcome }: AuditRecord) {
  if (!decision.isAllowed) return <Badge color="red">denied</Badge>;
  if (outcome) return <Badge color="orange">{status > 0 && `${status}, `}outcome unknown</Badge>;
  return (
    <Badge color={status < 400 ? "green" : "orange"}>
      {status < 400 ? "allowed" : "failed"}, {status}
    </Badge>
  );
}

const Principal = ({ who, sourceIp }: AuditRecord) => (
  <div style={{ overflowWrap: "anywhere" }}>
    <span title={who.issuer ?? who.principal}>{who.subject ?? formatPrincipal(who.principal)}</span>
    <Text size="xs" c="dimmed">
      {sourceIp}
    </Text>
  </div>
);

export function AuditLog() {
  const session = useSession();
  const workspaces = session.workspaces.map(({ id, alias }) => ({ value: id, label: alias ?? id }));
  const [kind, workspace, principal, action] = [useParam("kind"), useParam("in"), useParam("principal"), useParam("action")];
  const times = { start: useParam("start"), end: useParam("end") };
  const params = {
    kind: KINDS.find(({ value }) => value === kind)?.kinds,
    workspace,
    principal,
    action: session.knownActions.find((known) => known.toLowerCase().endsWith(`:${action.toLowerCase()}`)) ?? action,
    start: times.start,
    // The table shows whole seconds.
    end: times.end && Number(times.end) + 0.999,
    limit: RECORDS_MAX,
  };
  const records = useData<AuditRecord[]>("api/v1/audit", { params, refreshMs: false });
  if (workspace && !workspaces.some(({ value }) => value === workspace)) workspaces.push({ value: workspace, label: workspace });
  const time = (name: keyof typeof times, label: string) => (
    <TimeInput
      size="xs"
      label={label}
      seconds={Number(times[name]) || undefined}
      onChange={(seconds) => setParams({ [name]: String(seconds ?? "") })}
    />
  );
  return (
    <Section title="Audit log" note={`The newest ${RECORDS_MAX} matching records.`}>
      <Group gap="xs">
        <NativeSelect
          size="xs"
          label="Kind"
          data={KINDS.map(({ value, label }) => ({ value, label }))}
          value={kind}
          onChange={({ target }) => setParams({ kind: target.value })}
        />
        <NativeSelect
          size="xs"
          maw={200}
          label="In workspace"
          data={[{ value: "", label: "Any" }, ...workspaces]}
          value={workspace}
          onChange={({ target }) => setParams({ in: target.value })}
        />
        <CommitInput size="xs" label="Principal" placeholder="ada" value={principal} onCommit={(text) => setParams({ principal: text })} />
        <CommitInput
          size="xs"
          label="Action"
          placeholder="PutRulerConfig"
          value={action}
          onCommit={(text) => setParams({ action: text })}
        />
        {time("start", "From")}
        {time("end", "To")}
      </Group>
      <Snapshot query={records}>
        {(rows) => (
          <DataTable
            rows={rows.toSorted((a, b) => b.number - a.number)}
            minWidth={500}
            pageSize={50}
            empty="No record matches."
            columns={[
              { title: "Time", cell: ({ time }) => formatTime(time) },
              { title: "Result", cell: (record) => <Result {...record} /> },
              { title: "Principal", cell: (record) => <Principal {...record} /> },
              { title: "Request", cell: (record) => <Request {...record} /> },
            ]}
          />
        )}
      </Snapshot>
    </Section>
  );
}
