import { Button, Group } from "@mantine/core";
import { send } from "../../api/client";
import { readStored, useEditing, type Write } from "../../api/editing";
import { useSession } from "../../app/session";
import { CodeInput } from "../../components/CodeInput";
import { EditStatus } from "../../components/EditStatus";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";

const patternsOf = (text: string) => text.split("\n").flatMap((line) => line.trim() || []);

async function parse(response: Response): Promise<string> {
  const { data } = (await response.json()) as { data: { patterns: string[] } };
  return data.patterns.map((pattern) => `${pattern}\n`).join("");
}

export function KeepList() {
  const { base, may } = useSession();
  const [route, mayChange] = [`${base}/cost/keep`, may("aps:PutIngestRules")];
  const write: Write<string> = (text, headers) => send(route, { method: "PUT", json: { patterns: patternsOf(text) }, headers });
  return (
    <Section title="Keep list" note="Metrics that match a pattern count as used, with all their labels and samples.">
      <Loaded query={useEditing({ key: "keep list", read: () => readStored(route, parse), print: (text) => text })}>
        {(editing) => (
          <>
            <CodeInput
              label="Patterns"
              description="One regular expression per line. It must match the whole metric name."
              rows={10}
              readOnly={!mayChange}
              value={editing.value}
              onChange={editing.setValue}
            />
            <EditStatus editing={editing} />
            {mayChange && (
              <Group justify="end">
                <Button disabled={!editing.canSave} loading={editing.isSaving} onClick={() => editing.save(write)}>
                  Save
                </Button>
              </Group>
            )}
          </>
        )}
      </Loaded>
    </Section>
  );
}
