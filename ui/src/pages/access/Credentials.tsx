import { Alert, NativeSelect, TextInput } from "@mantine/core";
import { useState } from "react";
import { useSession } from "../../app/session";
import { ActionDialog, type Action } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { formatTime } from "../../lib/format";
import { CHANGE, command, useDirectory, type Directory } from "./directory";

export function Credentials() {
  const [secrets, setSecrets] = useState<Record<string, string>>();
  return (
    <>
      {secrets && (
        <Alert
          color="green"
          title="Copy this now. It is not shown again."
          withCloseButton
          closeButtonLabel="Hide"
          onClose={() => setSecrets(undefined)}
        >
          {Object.entries(secrets).map(([title, text]) => (
            <Snippet key={title} title={title} text={text} />
          ))}
        </Alert>
      )}
      <Loaded query={useDirectory()}>{(directory) => <CredentialList directory={directory} onCreate={setSecrets} />}</Loaded>
    </>
  );
}

function CredentialList({ directory, onCreate }: { directory: Directory; onCreate: (secrets: Record<string, string>) => void }) {
  const { may } = useSession();
  const users = Object.keys(directory.users);
  const tokens = Object.entries(directory.tokens).map(([id, token]) => ({
    ...token,
    id,
    kind: "token",
    state: token.expires_ms ? `expires ${formatTime(token.expires_ms)}` : "does not expire",
  }));
  const keys = Object.entries(directory.keys).map(([id, key]) => ({
    ...key,
    id,
    kind: "access-key",
    description: "",
    state: key.is_active ? "active" : "inactive",
  }));
  const createToken: Action = async (field, key) => {
    const fields = { user: field("user"), description: field("description"), expires_s: Number(field("days")) * 86400 || undefined };
    onCreate({ "API token": (await command<{ token: string }>("create-token", fields, { "Idempotency-Key": key })).token });
  };
  const createKey: Action = async (field, idempotencyKey) => {
    const key = await command<{ accessKeyId: string; secretAccessKey: string }>(
      "create-access-key",
      { user: field("user") },
      { "Idempotency-Key": idempotencyKey },
    );
    onCreate({ "Access key ID": key.accessKeyId, "Secret key": key.secretAccessKey });
  };
  const actions = may(CHANGE) && users.length > 0 && (
    <>
      <ActionDialog isPrimary label="Create token" title="Create an API token" confirm="Create" action={createToken}>
        <NativeSelect name="user" label="User" data={users} />
        <TextInput name="description" label="Description" />
        <TextInput name="days" label="Expires after days" type="number" min={1} max={36500} placeholder="never" defaultValue={90} />
      </ActionDialog>
      <ActionDialog isPrimary label="Create access key" title="Create an access key" confirm="Create" action={createKey}>
        <NativeSelect name="user" label="User" data={users} />
      </ActionDialog>
    </>
  );
  return (
    <Section title="Tokens and keys" actions={actions}>
      <DataTable
        rows={[...tokens, ...keys]}
        rowKey={({ id }) => id}
        minWidth={860}
        empty={users.length > 0 ? "There are no tokens or keys." : "Create a user first."}
        columns={[
          { title: "User", cell: ({ user }) => user },
          { title: "Kind", cell: ({ kind }) => kind.replace("-", " ") },
          { title: "ID", cell: ({ id }) => <span className="mono">{id}</span> },
          { title: "Description", cell: ({ description }) => description },
          { title: "Created", cell: ({ created_ms }) => formatTime(created_ms) },
          { title: "State", cell: ({ state }) => state },
          may(CHANGE) && {
            title: "",
            isNumeric: true,
            cell: ({ id, kind }) => (
              <ActionDialog label="Delete" title={`Delete ${id}?`} isDangerous action={() => command(`delete-${kind}`, { id })}>
                Clients that use it are denied from now on.
              </ActionDialog>
            ),
          },
        ]}
      />
    </Section>
  );
}
