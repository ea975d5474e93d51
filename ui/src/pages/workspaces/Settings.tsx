import { Checkbox, TextInput } from "@mantine/core";
import { useState } from "react";
import { send } from "../../api/client";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatCount } from "../../lib/format";

const RETENTION = "retentionPeriodInDays";
const SETTINGS = [
  { name: RETENTION, label: "Retention", unit: "days" },
  { name: "outOfOrderTimeWindowInSeconds", label: "Out-of-order window", unit: "seconds" },
  { name: "lateWindowInSeconds", label: "Late window", unit: "seconds" },
  { name: "ruleQueryOffsetInSeconds", label: "Rule query offset", unit: "seconds" },
];

/** The form cannot be sent with a shorter retention until the user has confirmed the loss. */
function SettingsFields({ values }: { values: Record<string, number> }) {
  const current = values[RETENTION] ?? 0;
  const [days, setDays] = useState(current);
  return (
    <>
      {SETTINGS.map(({ name, label, unit }) => (
        <TextInput
          key={name}
          name={name}
          label={`${label} in ${unit}`}
          type="number"
          min={0}
          required
          defaultValue={values[name]}
          onChange={(event) => name === RETENTION && setDays(Number(event.currentTarget.value))}
        />
      ))}
      {days > 0 && days < current && (
        <Checkbox key={days} required label={`Permanently delete the samples that are ${days} to ${current} days old`} />
      )}
    </>
  );
}

export function Settings() {
  const { base, may } = useSession();
  const configuration = useJson<{ workspaceConfiguration: Record<string, number> }>(`${base}/configuration`);
  const values = configuration.data?.workspaceConfiguration;
  const save = (field: Fields) => {
    const changed = SETTINGS.filter(({ name }) => Number(field(name)) !== values?.[name]);
    return send(`${base}/configuration`, {
      method: "PATCH",
      json: Object.fromEntries(changed.map(({ name }) => [name, Number(field(name))])),
    });
  };
  const actions = values && may("aps:UpdateWorkspaceConfiguration") && (
    <ActionDialog label="Edit settings" title="Settings" confirm="Save" action={save}>
      <SettingsFields values={values} />
    </ActionDialog>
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
              { title: "Value", isNumeric: true, cell: ({ name, unit }) => `${formatCount(workspaceConfiguration[name] ?? 0)} ${unit}` },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
