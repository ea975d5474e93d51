import { Code, Group } from "@mantine/core";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { Chips } from "../../components/LabelList";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { BUILT_IN_POLICIES, CHANGE, command, useDirectory } from "./directory";
import { CreatePolicy, EditPolicy, examplePolicy } from "./PolicyDialogs";

const EXAMPLE = examplePolicy({ Action: ["aps:QueryMetrics", "aps:GetLabels", "aps:GetSeries"], Resource: "*" });

const put = (name: string, document: string, headers: Record<string, string>) => command("put-policy", { name, document }, headers);

export function Policies() {
  const { may } = useSession();
  const actions = (name: string) => (
    <>
      <EditPolicy
        kind="policy"
        name={name}
        label="Edit"
        title={`Edit the policy ${name}`}
        write={(text, headers) => put(name, text, headers)}
      />
      <ActionDialog label="Delete" title={`Delete ${name}?`} isDangerous action={() => command("delete-policy", { name })}>
        This cannot be undone.
      </ActionDialog>
    </>
  );
  return (
    <Loaded query={useDirectory()}>
      {({ policies }) => (
        <>
          {may(CHANGE) && (
            <Group>
              <CreatePolicy kind="policy" example={EXAMPLE} write={({ name, text }, headers) => put(name, text, headers)} />
            </Group>
          )}
          {Object.entries(policies).map(([name, { text }]) => (
            <Section key={name} title={name} actions={may(CHANGE) && actions(name)}>
              <Code block>{text}</Code>
            </Section>
          ))}
          <Section title="Built-in policies">
            <Chips texts={BUILT_IN_POLICIES} />
          </Section>
        </>
      )}
    </Loaded>
  );
}
