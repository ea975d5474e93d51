import { TextInput } from "@mantine/core";
import { absent, readStored, type Write } from "../../api/editing";
import { CodeInput } from "../../components/CodeInput";
import { EditDialog } from "../../components/EditDialog";

export const examplePolicy = (statement: object) =>
  JSON.stringify({ Version: "2012-10-17", Statement: [{ Effect: "Allow", ...statement }] }, null, 2);

type Kind = "policy" | "role";

const LABELS = { policy: "Document", role: "Trust policy" };

const textOf = async (response: Response) => ((await response.json()) as { data: { text: string } }).data.text;

export const readDocument = (kind: Kind, name: string) => readStored("access/document", textOf, { params: { [kind]: name }, blank: "" });

interface EditProps {
  kind: Kind;
  name: string;
  label: string;
  title: string;
  write: Write<string>;
}

/** Edits a policy, or the trust policy of a role. */
export function EditPolicy({ kind, name, ...dialog }: EditProps) {
  const read = () => readDocument(kind, name);
  return (
    <EditDialog {...dialog} resource={{ key: `${kind} ${name}`, read, print: (text) => text }}>
      {({ value, setValue }) => <CodeInput label={LABELS[kind]} required value={value} onChange={setValue} />}
    </EditDialog>
  );
}

/** Creates a policy, or a role with its trust policy. */
export function CreatePolicy({ kind, example, write }: { kind: Kind; example: string; write: Write<{ name: string; text: string }> }) {
  const resource = { key: `new ${kind}`, read: async () => absent({ name: "", text: example }), print: JSON.stringify };
  return (
    <EditDialog isPrimary label={`Create ${kind}`} title={`Create a ${kind}`} confirm="Create" resource={resource} write={write}>
      {({ value, setValue }) => (
        <>
          <TextInput
            autoFocus
            label="Name"
            required
            value={value.name}
            onChange={(event) => setValue({ ...value, name: event.target.value.trim() })}
          />
          <CodeInput label={LABELS[kind]} required value={value.text} onChange={(text) => setValue({ ...value, text })} />
        </>
      )}
    </EditDialog>
  );
}
