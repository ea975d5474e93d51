import { Alert, TextInput } from "@mantine/core";
import { useState } from "react";
import { fetchJson } from "../../api/client";
import type { Write } from "../../api/editing";
import { useSession } from "../../app/session";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Chips } from "../../components/LabelList";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Attach, Detach, policyNames } from "./Attachments";
import { BUILT_IN_POLICIES, CHANGE, command, useDirectory, type Holder } from "./directory";
import { CreatePolicy, EditPolicy, examplePolicy } from "./PolicyDialogs";

type Kind = "user" | "group" | "role";

export function Identities() {
  return (
    <Loaded query={useDirectory()}>
      {({ users, groups, roles, policies }) => {
        const names = [...new Set([...BUILT_IN_POLICIES, ...Object.keys(policies)])];
        return (
          <>
            <Holders title="Users" kind="user" holders={users} policies={names} />
            <Holders title="Roles" kind="role" holders={roles} policies={names} />
            {Object.keys(groups).length > 0 && <Holders title="Groups" kind="group" holders={groups} policies={names} />}
          </>
        );
      }}
    </Loaded>
  );
}

function Holders({ title, kind, holders, policies }: { title: string; kind: Kind; holders: Record<string, Holder>; policies: string[] }) {
  const { may, principal } = useSession();
  const rows = Object.entries(holders).map(([name, holder]) => ({ name, ...holder }));
  const trust = examplePolicy({
    Action: "sts:AssumeRole",
    Principal: { AWS: `arn:aws:iam::${principal?.split(":")[4] ?? "000000000000"}:user/NAME` },
  });
  const [warning, setWarning] = useState<string>();
  const run = async (verb: "create" | "delete", json: object) => {
    const { warnings } = await fetchJson<{ warnings?: string[] }>(`access/${verb}-${kind}`, { json });
    setWarning(warnings?.join("; "));
  };
  const create = (field: Fields) => run("create", { name: field("name") });
  const creation =
    kind === "role" ? (
      <CreatePolicy kind="role" example={trust} write={({ name, text }) => run("create", { name, trust: text })} />
    ) : (
      <ActionDialog isPrimary label={`Create ${kind}`} title={`Create a ${kind}`} confirm="Create" action={create}>
        <TextInput data-autofocus name="name" label="Name" required />
      </ActionDialog>
    );
  return (
    <Section title={title} actions={may(CHANGE) && creation}>
      {warning && (
        <Alert color="yellow" mb="xs">
          Warning: {warning}
        </Alert>
      )}
      <DataTable
        rows={rows}
        rowKey={({ name }) => name}
        minWidth={560}
        empty={`There are no ${kind}s.`}
        columns={[
          { title: "Name", cell: ({ name }) => name },
          {
            title: "Policies",
            cell: ({ attached }) => <Chips texts={policyNames(attached)} />,
          },
          rows.some(({ groups }) => groups?.length) && { title: "Groups", cell: ({ groups }) => groups?.join(", ") },
          may(CHANGE) && {
            title: "",
            isNumeric: true,
            cell: (row) => <Actions kind={kind} policies={policies} remove={() => run("delete", { name: row.name })} {...row} />,
          },
        ]}
      />
    </Section>
  );
}

interface ActionsProps extends Holder {
  kind: Kind;
  name: string;
  policies: string[];
  remove: () => Promise<void>;
}

function Actions({ kind, name, attached, trust, policies, remove }: ActionsProps) {
  const updateTrust: Write<string> = (text, headers) => command("update-trust", { role: name, trust: text }, headers);
  return (
    <>
      {trust && <EditPolicy kind="role" name={name} label="Trust" title={`Who may assume ${name}`} write={updateTrust} />}
      <Detach holder={{ kind, name }} attached={attached} />
      <Attach holder={{ kind, name }} attached={attached} policies={policies} />
      <ActionDialog label="Delete" title={`Delete ${name}?`} isDangerous action={remove}>
        Clients lose the access that they have through this {kind}.
      </ActionDialog>
    </>
  );
}
