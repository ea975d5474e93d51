import { Anchor, Button, Modal, Stack, Text, TextInput } from "@mantine/core";
import { useDisclosure } from "@mantine/hooks";
import { useState } from "react";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { formatSeries } from "../../lib/format";

type OnSelect = (expr: string) => void;

export function MetricsBrowser({ onSelect }: { onSelect: OnSelect }) {
  const [isOpen, { open, close }] = useDisclosure();
  const select = (expr: string) => {
    close();
    onSelect(expr);
  };
  return (
    <>
      <Button size="compact-sm" variant="subtle" onClick={open}>
        Metrics
      </Button>
      <Modal opened={isOpen} onClose={close} title="Metrics" size="xl" closeButtonProps={{ "aria-label": "Close" }}>
        <MetricList onSelect={select} />
      </Modal>
    </>
  );
}

function MetricList({ onSelect }: { onSelect: OnSelect }) {
  const { base, may } = useSession();
  const [search, setSearch] = useState("");
  const names = useData<string[]>(`${base}/api/v1/label/__name__/values`, { refreshMs: false });
  const metadata = useData<Record<string, { type: string; help: string }[]>>(`${base}/api/v1/metadata`, {
    enabled: may("aps:GetMetricMetadata"),
    refreshMs: false,
  }).data;
  const describe = (name: string) => ({ name, ...(metadata?.[name] ?? metadata?.[name.replace(/_(bucket|count|sum|total)$/, "")])?.[0] });
  const words = search.toLowerCase().split(" ");
  return (
    <Stack gap="xs">
      <TextInput data-autofocus label="Search names and help texts" value={search} onChange={(event) => setSearch(event.target.value)} />
      <Loaded query={names}>
        {(all) => (
          <DataTable
            rows={all.map(describe).filter(({ name, help = "" }) => words.every((word) => `${name} ${help}`.toLowerCase().includes(word)))}
            empty="No metric matches."
            columns={[
              {
                title: "Metric",
                cell: ({ name, help }) => (
                  <>
                    <Anchor component="button" className="mono" ta="left" onClick={() => onSelect(formatSeries({ __name__: name }))}>
                      {name}
                    </Anchor>
                    <Text size="xs" c="dimmed">
                      {help}
                    </Text>
                  </>
                ),
              },
              { title: "Type", cell: ({ type }) => type },
            ]}
          />
        )}
      </Loaded>
    </Stack>
  );
}
