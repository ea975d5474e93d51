import { Button, Code, Group, Stack, Text, TextInput } from "@mantine/core";
import { useState } from "react";
import { fetchJson } from "../../api/client";
import { readStored, useEditing, type Editing, type Write } from "../../api/editing";
import { useSession } from "../../app/session";
import { CodeInput } from "../../components/CodeInput";
import { EditStatus } from "../../components/EditStatus";
import { Empty, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { parseDefinition, printDefinition, type Definition } from "./definition";
import { TestReceivers } from "./TestReceivers";
import { useValidation, Validation, Warnings } from "./Validation";

const EXAMPLE = `route:
  receiver: default
  group_by: [alertname]
receivers:
  - name: default
    # webhook_configs:
    #   - url: https://example.com/alerts
`;

const print = ({ config, templates }: Definition) =>
  [config, ...templates.map(({ name, text }) => `# template ${name}\n${text}`)].join("\n");

export default function ConfigurationEditor() {
  const { base, may } = useSession();
  const route = `${base}/mimir/api/v1/alerts`;
  const blank: Definition = { config: EXAMPLE, templates: [] };
  const read = () => readStored(route, async (response) => parseDefinition(await response.text()), { blank });
  const write: Write<Definition> = (value, headers) => fetchJson(route, { yaml: printDefinition(value), headers });
  return (
    <Loaded query={useEditing({ key: "alertmanager", read, print })}>
      {(editing) => {
        const { exists, value } = editing.stored;
        if (may("aps:PutAlertManagerDefinition")) return <DefinitionForm editing={editing} write={write} />;
        return (
          <Section title="Alertmanager configuration" note="You may not change it. Secrets may be hidden.">
            {exists ? <Code block>{print(value)}</Code> : <Empty>This workspace has no Alertmanager configuration.</Empty>}
          </Section>
        );
      }}
    </Loaded>
  );
}

function DefinitionForm({ editing, write }: { editing: Editing<Definition>; write: Write<Definition> }) {
  const { base, may } = useSession();
  const { value, setValue, stored, hasDraft } = editing;
  const [wasSaved, setSaved] = useState(false);
  const validation = useValidation<{ warnings: string[] }>(`${base}/api/v1/check_alertmanager`, printDefinition(value));
  const hasBadName = value.templates.some((_, index) => nameError(value.templates, index));
  const add = () => setValue({ ...value, templates: [...value.templates, { name: "", text: "" }] });
  return (
    <>
      <Section title="Alertmanager configuration" note={!stored.exists && "This workspace has none yet, so it sends no notifications."}>
        <CodeInput label="alertmanager.yml" rows={20} value={value.config} onChange={(config) => setValue({ ...value, config })} />
        <Templates templates={value.templates} onChange={(templates) => setValue({ ...value, templates })} />
        <Validation of={validation}>
          {() => (wasSaved && !hasDraft ? "The configuration is saved." : "The configuration is valid.")}
        </Validation>
        <Warnings texts={validation.valid?.warnings ?? []} />
        <EditStatus editing={editing} />
        <Group gap="xs">
          <Button size="xs" variant="default" onClick={add}>
            Add template
          </Button>
          <Button
            size="xs"
            disabled={!editing.canSave || !validation.valid || hasBadName}
            loading={editing.isSaving}
            onClick={() => editing.save(write, () => setSaved(true))}
          >
            Save configuration
          </Button>
        </Group>
      </Section>
      {stored.exists && may("aps:ListAlertManagerReceivers") && (
        <TestReceivers key={stored.etag} note={hasDraft ? "It uses the saved configuration, not your draft." : ""} />
      )}
    </>
  );
}

type Files = Definition["templates"];

function nameError(templates: Files, index: number): string | undefined {
  const name = templates[index]?.name;
  if (!name) return "A template file needs a name.";
  return templates.findIndex((other) => other.name === name) < index ? "Another template file has this name." : undefined;
}

function Templates({ templates, onChange }: { templates: Files; onChange: (templates: Files) => void }) {
  return templates.map((file, index) => {
    const change = (fields: Partial<typeof file>) => onChange(templates.map((other) => (other === file ? { ...file, ...fields } : other)));
    return (
      <Stack key={index} gap={4}>
        <Group gap="xs" align="start" wrap="nowrap">
          <Text size="sm" fw={500} lh="30px">
            Template
          </Text>
          <TextInput
            size="xs"
            aria-label={`Name of template ${index + 1}`}
            placeholder="custom.tmpl"
            error={nameError(templates, index)}
            value={file.name}
            onChange={(event) => change({ name: event.target.value })}
          />
          <Button size="xs" variant="subtle" color="red" onClick={() => onChange(templates.filter((other) => other !== file))}>
            Remove
          </Button>
        </Group>
        <CodeInput aria-label={`Text of template ${index + 1}`} rows={6} value={file.text} onChange={(text) => change({ text })} />
      </Stack>
    );
  });
}
