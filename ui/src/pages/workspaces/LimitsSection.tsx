import { SimpleGrid, TextInput } from "@mantine/core";
import { send } from "../../api/client";
import type { Write } from "../../api/editing";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { DataTable } from "../../components/DataTable";
import { EditDialog } from "../../components/EditDialog";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatExact } from "../../lib/format";
import { numbersAt, type Numbers } from "./numberForm";
import type { Limits } from "./types";

export function LimitsSection() {
  const { base, may } = useSession();
  const route = `${base}/limits`;
  const limits = useData<Limits>(route);
  const entries = Object.entries(limits.data ?? {});
  const resource = numbersAt<{ data: Limits }>(route, ({ data }) => Object.entries(data));
  const write: Write<Numbers> = (values, headers) => {
    const json = Object.fromEntries(Object.entries(values).map(([name, text]) => [name, text ? Number(text) : null]));
    return send(route, { method: "PUT", headers, json });
  };
  const actions = may("aps:PutWorkspaceLimits") && (
    <EditDialog label="Edit limits" title="Limits" resource={resource} write={write}>
      {({ value, setValue }) => (
        <SimpleGrid cols={{ base: 1, xs: 2 }} verticalSpacing="xs">
          {Object.entries(value).map(([name, text]) => (
            <TextInput
              key={name}
              label={name}
              type="number"
              min={0}
              step="any"
              placeholder="not set"
              value={text}
              onChange={(event) => setValue({ ...value, [name]: event.target.value })}
            />
          ))}
        </SimpleGrid>
      )}
    </EditDialog>
  );
  return (
    <Section title="Limits" actions={actions}>
      <Loaded query={limits}>
        {() => (
          <DataTable
            rows={entries.filter(([, value]) => value !== null)}
            empty="This workspace has no limits of its own."
            columns={[
              { title: "Limit", cell: ([name]) => name },
              { title: "Value", isNumeric: true, cell: ([, value]) => formatExact(value ?? 0) },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
