import { Badge, Button, Stack, Text } from "@mantine/core";
import { fetchJson } from "../../api/client";
import { useChange, useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { DataTable } from "../../components/DataTable";
import { Failure, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";

interface Receiver {
  name: string;
}

interface Report {
  integrations: { name: string; status: "delivered" | "failed"; error?: string }[];
}

export function TestReceivers({ note = "" }: { note?: string }) {
  const { base } = useSession();
  const receivers = useJson<Receiver[]>(`${base}/alertmanager/api/v2/receivers`);
  return (
    <Section title="Receivers" note={`A test sends a real notification, which can page someone. ${note}`}>
      <Loaded query={receivers}>
        {(rows) => (
          <DataTable
            rows={rows}
            rowKey={({ name }) => `${base}/${name}`}
            empty="This workspace has no receivers."
            columns={[
              { title: "Receiver", cell: ({ name }) => name },
              { title: "Test", cell: ({ name }) => <Test receiver={name} /> },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}

function Test({ receiver }: { receiver: string }) {
  const { base } = useSession();
  const test = useChange(() => fetchJson<Report>(`${base}/alertmanager/api/v2/receivers/test`, { method: "POST", params: { receiver } }));
  return (
    <Stack gap={4} align="start" aria-live="polite">
      <Button size="compact-xs" variant="subtle" loading={test.isPending} onClick={({ detail: clicks }) => clicks < 2 && test.run()}>
        Send test notification
      </Button>
      <Failure error={test.error} />
      {test.data?.integrations.map(({ name, status, error }) => (
        <Text key={name} component="div" size="sm">
          {name} <Badge color={status === "delivered" ? "green" : "red"}>{status}</Badge> {error}
        </Text>
      ))}
    </Stack>
  );
}
