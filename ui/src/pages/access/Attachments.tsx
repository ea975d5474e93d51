import { NativeSelect } from "@mantine/core";
import { useSession } from "../../app/session";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { command, type Holder } from "./directory";
import { readDocument } from "./PolicyDialogs";

const INLINE = " (inline)";

interface Props extends Pick<Holder, "attached"> {
  holder: { kind: string; name: string };
}

export const policyNames = ({ policies, inline }: Holder["attached"]) => [...policies, ...Object.keys(inline).map((name) => name + INLINE)];

/** Returns a copy of a policy that allows its actions in one workspace only. */
async function limitedTo(workspace: string, policy: string): Promise<string> {
  type Statement = { Effect: string; Resource?: string | string[] };
  const document = JSON.parse((await readDocument("policy", policy)).value) as { Statement: Statement | Statement[] };
  const Resource = [`arn:aws:aps:*:*:workspace/${workspace}`, `arn:aws:aps:*:*:rulegroupsnamespace/${workspace}/*`];
  const limit = (statement: Statement) => {
    if (statement.Effect !== "Allow") return statement;
    if (![statement.Resource].flat().includes("*")) throw new Error(`${policy} names its own resources. Attach it for all workspaces.`);
    return { ...statement, Resource };
  };
  return JSON.stringify({ ...document, Statement: [document.Statement].flat().map(limit) }, null, 2);
}

export function Attach({ holder, attached, policies }: Props & { policies: string[] }) {
  const workspaces = useSession().workspaces.map(({ id, alias }) => ({ value: id, label: alias ? `${alias} (${id})` : id }));
  const attach = async (field: Fields) => {
    const [policy, workspace] = [field("policy"), field("workspace")];
    if (!workspace) return command("attach-policy", { holder, policy });
    await command("put-inline-policy", { holder, name: `${policy}@${workspace}`, document: await limitedTo(workspace, policy) });
    if (attached.policies.includes(policy)) await command("detach-policy", { holder, policy });
  };
  return (
    <ActionDialog label="Attach" title={`Attach a policy to ${holder.name}`} action={attach}>
      <NativeSelect name="policy" label="Policy" data={policies} />
      <NativeSelect
        name="workspace"
        label="Workspace"
        description={`For one workspace, the ${holder.kind} gets a limited copy of the policy in place of the policy itself. The copy allows nothing on the cluster, such as its page. Its other policies still apply.`}
        data={[{ value: "", label: "All that the policy names" }, ...workspaces]}
      />
    </ActionDialog>
  );
}

export function Detach({ holder, attached }: Props) {
  const detach = (field: Fields) =>
    field("policy").endsWith(INLINE)
      ? command("delete-inline-policy", { holder, name: field("policy").slice(0, -INLINE.length) })
      : command("detach-policy", { holder, policy: field("policy") });
  return (
    policyNames(attached).length > 0 && (
      <ActionDialog label="Detach" title={`Detach a policy from ${holder.name}`} action={detach}>
        <NativeSelect name="policy" label="Policy" description="An inline policy is deleted." data={policyNames(attached)} />
      </ActionDialog>
    )
  );
}
