import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { editRules, isFromCostPlan, useIngestRules, type RelabelRule } from "./rules";

export function IngestRules() {
  const { base, may } = useSession();
  const rules = useIngestRules();
  if (!may("aps:GetIngestRules")) return null;
  const remove = (rule: RelabelRule, index: number) =>
    editRules(base, (current) => {
      if (JSON.stringify(current[index]) !== JSON.stringify(rule))
        throw new Error("The rules have changed. Close this dialog and look at them again.");
      return current.toSpliced(index, 1);
    });
  return (
    <Section title="Ingest rules">
      <Loaded query={rules}>
        {({ write_relabel_configs }) => (
          <DataTable
            rows={write_relabel_configs.map((rule, index) => ({ rule, index }))}
            empty="No rule drops or changes series in this workspace."
            columns={[
              { title: "Action", cell: ({ rule }) => (isFromCostPlan(rule) ? "drop (cost plan)" : rule.action) },
              { title: "Source labels", cell: ({ rule }) => <span className="mono">{rule.source_labels?.join(", ")}</span> },
              { title: "Regex", cell: ({ rule }) => <span className="mono">{rule.regex}</span> },
              may("aps:PutIngestRules") && {
                title: "",
                isNumeric: true,
                cell: ({ rule, index }) => (
                  <ActionDialog label="Remove" title="Remove this rule?" isDangerous action={() => remove(rule, index)}>
                    <span className="mono">{JSON.stringify(rule)}</span>
                  </ActionDialog>
                ),
              },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
