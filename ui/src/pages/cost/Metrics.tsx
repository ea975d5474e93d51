import { Badge, Button, Group, Modal, NativeSelect, Text, TextInput } from "@mantine/core";
import { useMemo, useState } from "react";
import { DataTable } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Section } from "../../components/Section";
import { formatBytes, formatCount, formatSeries, plural } from "../../lib/format";
import { pageHref, setParams, useParam } from "../../lib/url";
import { formatLabels, ReaderTable, SOURCES } from "./Readers";
import type { Metric, Source, State } from "./types";

const COLORS: Record<State, string> = { used: "green", unused: "orange", unknown: "gray" };

const descending = (value: (metric: Metric) => number | null) => (a: Metric, b: Metric) => (value(b) ?? -1) - (value(a) ?? -1);

const ORDERS = [
  { value: "", label: "Most bytes", compare: descending(({ bytesPerDay }) => bytesPerDay) },
  { value: "series", label: "Most series", compare: descending(({ series }) => series) },
  { value: "churn", label: "Most new series", compare: descending(({ newSeriesPerDay }) => newSeriesPerDay) },
  { value: "samples", label: "Most samples", compare: descending(({ samplesPerDay }) => samplesPerDay) },
  { value: "readers", label: "Most readers", compare: descending(({ readers }) => readers.length) },
  { value: "name", label: "Name", compare: (a: Metric, b: Metric) => (a.name < b.name ? -1 : 1) },
];

const orDash = (value: number | null, format: (value: number) => string) => (value === null ? "–" : format(value));

function summarize({ readers }: Metric): string {
  const count = (source: Source) => readers.filter((reader) => reader.source === source).length;
  const describe = (source: Source, name: string) => (source === "query" || source === "keep" ? name : plural(count(source), name));
  return [...new Set(readers.map(({ source }) => source))].map((source) => describe(source, SOURCES[source].toLowerCase())).join(", ");
}

function NameCell({ metric: { name, isRecorded, isDropped } }: { metric: Metric }) {
  return (
    <Group gap={6}>
      <span className="mono">
        <Link href={pageHref("cardinality", { selector: formatSeries({ __name__: name }) })}>{name}</Link>
      </span>
      {isRecorded && <Badge color="gray">written by a rule</Badge>}
      {isDropped && <Badge color="gray">dropped</Badge>}
    </Group>
  );
}

export function Metrics({ metrics }: { metrics: Metric[] }) {
  const [search, state, sort] = [useParam("search"), useParam("state"), useParam("sort")];
  const [opened, setOpened] = useState<Metric>();
  const rows = useMemo(() => {
    const words = search.toLowerCase().split(/\s+/);
    const isShown = (metric: Metric) =>
      (!state || metric.state === state) && words.every((word) => metric.name.toLowerCase().includes(word));
    return metrics.filter(isShown).sort(ORDERS.find(({ value }) => value === sort)?.compare ?? (() => 0));
  }, [metrics, search, state, sort]);
  const readers = (metric: Metric) =>
    metric.readers.length > 0 ? (
      <Button size="compact-xs" variant="subtle" ml={-8} title={`Readers of ${metric.name}`} onClick={() => setOpened(metric)}>
        {summarize(metric)}
      </Button>
    ) : (
      <Text size="xs" c="dimmed">
        {metric.state === "used" ? "through a related metric" : "–"}
      </Text>
    );
  return (
    <Section title="Metrics">
      <Group gap="xs" align="end">
        <TextInput label="Search" flex="1 1 12rem" value={search} onChange={(event) => setParams({ search: event.target.value }, true)} />
        <NativeSelect
          label="State"
          data={[{ value: "", label: "all" }, ...Object.keys(COLORS)]}
          value={state}
          onChange={(event) => setParams({ state: event.target.value }, true)}
        />
        <NativeSelect
          label="Sort by"
          data={ORDERS.map(({ value, label }) => ({ value, label }))}
          value={sort}
          onChange={(event) => setParams({ sort: event.target.value }, true)}
        />
      </Group>
      <DataTable
        key={[search, state, sort].join()}
        rows={rows}
        rowKey={({ name }) => name}
        pageSize={25}
        minWidth={800}
        empty={metrics.length === 0 ? "The workspace has no recent samples." : "No metric matches."}
        columns={[
          { title: "Name", cell: (metric) => <NameCell metric={metric} /> },
          { title: "Series", isNumeric: true, cell: ({ series }) => formatCount(series) },
          { title: "New series/day", isNumeric: true, cell: ({ newSeriesPerDay }) => orDash(newSeriesPerDay, formatCount) },
          { title: "Samples/day", isNumeric: true, cell: ({ samplesPerDay }) => orDash(samplesPerDay, formatCount) },
          { title: "Bytes/day", isNumeric: true, cell: ({ bytesPerDay }) => orDash(bytesPerDay, formatBytes) },
          { title: "State", cell: (metric) => <Badge color={COLORS[metric.state]}>{metric.state}</Badge> },
          { title: "Readers", cell: readers },
          {
            title: "Needed labels",
            cell: (metric) => <span className="mono">{metric.state === "used" ? formatLabels(metric.neededLabels) : "–"}</span>,
          },
        ]}
      />
      {opened && (
        <Modal
          opened
          onClose={() => setOpened(undefined)}
          title={<span style={{ overflowWrap: "anywhere" }}>Readers of {opened.name}</span>}
          size="60rem"
          closeButtonProps={{ "aria-label": "Close" }}
        >
          <ReaderTable readers={opened.readers} empty="" />
        </Modal>
      )}
    </Section>
  );
}
