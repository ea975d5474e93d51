import { SimpleGrid, TextInput, Title } from "@mantine/core";
import { apiRoot, fetchJson, path, send } from "../../api/client";
import { useSession } from "../../app/session";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { Section } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { setParams } from "../../lib/url";
import { Forwarding } from "./Forwarding";
import { LimitsSection } from "./LimitsSection";
import { Settings } from "./Settings";
import { Removals, Versions } from "./Undo";
import { UsageStats } from "./UsageStats";
import { WorkspaceList } from "./WorkspaceList";

const BUILT_IN = ["default", "system"];

async function create(field: Fields, clientToken: string) {
  const id = field("id");
  const [route, method] = id ? [path`cluster/workspaces/${id}`, "PUT"] : ["workspaces", "POST"];
  const { workspaceId } = await fetchJson<{ workspaceId: string }>(route, {
    method,
    json: { alias: field("alias") || undefined, clientToken },
  });
  setParams({ workspace: workspaceId });
}

export default function WorkspacesPage() {
  const { workspaces, workspace, may } = useSession();
  const current = workspaces.find(({ id }) => id === workspace);
  const actions = may("aps:CreateWorkspace") && (
    <ActionDialog isPrimary label="Create workspace" title="Create a workspace" confirm="Create" action={create}>
      <TextInput data-autofocus name="alias" label="Alias" description="A name for people." />
      {may("flotilla:ChangeCluster") && (
        <TextInput
          name="id"
          label="ID"
          description="What clients send in X-Scope-OrgID. It cannot be changed. Leave it empty for a generated ID."
          pattern="[A-Za-z0-9][A-Za-z0-9._\-]{0,63}"
          title="Up to 64 letters, digits, dots, hyphens and underscores"
        />
      )}
    </ActionDialog>
  );
  return (
    <>
      <Section title="All workspaces" actions={actions}>
        <WorkspaceList />
      </Section>
      {current && <Details name={current.alias ?? current.id} />}
    </>
  );
}

function Details({ name }: { name: string }) {
  const { base, workspace, may, restrictedActions } = useSession();
  const remove = async (field: Fields) => {
    if (field("name") !== name.trim()) throw new Error("The name does not match.");
    await send(base, { method: "DELETE" });
    setParams({ workspace: null });
  };
  const deletion = may("aps:DeleteWorkspace") && !BUILT_IN.includes(workspace) && (
    <ActionDialog isDangerous label="Delete workspace" title="Delete this workspace?" confirm="Delete" action={remove}>
      All samples, rules, silences and saved pages of the workspace are deleted. An operator can undo this with the command flotilla ctl
      undo until the undo window ends, by default after a day.
      <TextInput data-autofocus name="name" label={`Type ${name} to confirm`} required />
    </ActionDialog>
  );
  return (
    <>
      <Title order={2}>Workspace {name}</Title>
      {may("aps:GetUsage") && <UsageStats />}
      <Section title="Endpoints">
        <Snippet title="Remote write" text={`${apiRoot}${base}/api/v1/write`} />
        <Snippet title="Prometheus data source" text={`${apiRoot}${base}`} />
        <Snippet title="Alertmanager" text={`${apiRoot}${base}/alertmanager`} />
      </Section>
      <SimpleGrid cols={{ base: 1, md: 2 }}>
        {may("aps:DescribeWorkspaceConfiguration") && <Settings />}
        {may("aps:GetWorkspaceLimits") && <LimitsSection />}
      </SimpleGrid>
      {may("aps:QueryMetrics") && !restrictedActions.includes("aps:QueryMetrics") && <Forwarding />}
      {may("aps:DescribeWorkspace") && <Removals />}
      {may("aps:DescribeWorkspace") && <Versions />}
      <div>{deletion}</div>
    </>
  );
}
