import { Checkbox, TextInput } from "@mantine/core";
import { send } from "../../api/client";
import type { Editing, Write } from "../../api/editing";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { DataTable } from "../../components/DataTable";
import { EditDialog } from "../../components/EditDialog";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatExact } from "../../lib/format";
import { numbersAt, type Numbers } from "./numberForm";

type Configuration = { workspaceConfiguration: Record<string, number | null> };

const RETENTION = "retentionPeriodInDays";
const COLD_AFTER = "coldAfterDays";
const SETTINGS = [
  { name: RETENTION, label: "Retention", unit: "days" },
  { name: COLD_AFTER, label: "Age of cold data", unit: "days" },
  { name: "outOfOrderTimeWindowInSeconds", label: "Out-of-order window", unit: "seconds" },
  { name: "lateWindowInSeconds", label: "Late window", unit: "seconds" },
  { name: "ruleQueryOffsetInSeconds", label: "Rule query offset", unit: "seconds" },
];

function shown(name: string, value: number | null | undefined, unit: string): string {
  if (name === COLD_AFTER && !value) return value === 0 ? "off" : "default";
  return `${formatExact(value ?? 0)} ${unit}`;
}

/** The form cannot be sent with a shorter retention until the user has confirmed the loss. */
function SettingsFields({ value, setValue, stored }: Editing<Numbers>) {
  const [current, days] = [Number(stored.value[RETENTION]), Number(value[RETENTION])];
  return (
    <>
      {SETTINGS.map(({ name, label, unit }) => (
        <TextInput
          key={name}
          label={`${label} in ${unit}`}
          type="number"
          min={0}
          required={name !== COLD_AFTER}
          description={name === COLD_AFTER && "Leave it empty for the cluster's default. 0 keeps all days on the disks."}
          value={value[name]}
          onChange={(event) => setValue({ ...value, [name]: event.target.value })}
        />
      ))}
      {days > 0 && days < current && (
        <Checkbox
          key={`${days} ${current}`}
          required
          label={`Remove the samples that are ${days} to ${current} days old`}
          description="You can undo this under Removed samples until the undo window ends, by default after a day."
        />
      )}
    </>
  );
}

export function Settings() {
  const { base, may } = useSession();
  const route = `${base}/configuration`;
  const configuration = useJson<Configuration>(route);
  const resource = numbersAt<Configuration>(route, (body) => SETTINGS.map(({ name }) => [name, body.workspaceConfiguration[name]]));
  const write: Write<Numbers> = (values, headers, before) => {
    const changed = Object.entries(values).filter(([name, text]) => text !== before.value[name]);
    return send(route, {
      method: "PATCH",
      headers,
      json: Object.fromEntries(changed.map(([name, text]) => [name, text === "" ? null : Number(text)])),
    });
  };
  const actions = may("aps:UpdateWorkspaceConfiguration") && (
    <EditDialog label="Edit settings" title="Settings" resource={resource} write={write}>
      {(editing) => <SettingsFields {...editing} />}
    </EditDialog>
  );
  return (
    <Section title="Settings" actions={actions}>
      <Loaded query={configuration}>
        {({ workspaceConfiguration }) => (
          <DataTable
            rows={SETTINGS}
            empty=""
            columns={[
              { title: "Setting", cell: ({ label }) => label },
              { title: "Value", isNumeric: true, cell: ({ name, unit }) => shown(name, workspaceConfiguration[name], unit) },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
