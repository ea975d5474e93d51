import { Alert, Button, Group, NativeSelect, Stack, Text } from "@mantine/core";
import { useState } from "react";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { CommitInput } from "../../components/Form";
import { Empty, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Snippet } from "../../components/Snippet";
import { formatCount, plural } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";
import { PoolSection } from "./PoolSection";
import { filterParams, matching, REFRESH_MS, type Filter, type Pool, type Targets } from "./types";

const POOLS_SHOWN = 100;
const OTHER_OPERATOR = /(^|[\s{,])\w+(!=|[=!]~)/;

const CHOICES = [
  { value: "", label: "All active" },
  { value: "down", label: "Down" },
  { value: "unknown", label: "Unknown" },
  { value: "up", label: "Up" },
  { value: "dropped", label: "Dropped" },
];

const EXAMPLE = `scrape_configs:
  - job_name: node
    static_configs:
      - targets: ["127.0.0.1:9100"]`;

const rank = (pool: Pool) => (pool.down > 0 ? 0 : pool.writeErrors > 0 ? 1 : pool.unknown > 0 ? 2 : 3);

export default function TargetsPage() {
  const { base } = useSession();
  const filter = { search: useParam("search"), show: useParam("show") };
  // Only counts are loaded here. A pool loads its targets when it is opened.
  const params = { ...filterParams(filter), limitPerPool: 0 };
  const targets = useData<Targets>(`${base}/api/v1/targets`, { params, refreshMs: REFRESH_MS });
  return (
    <Stack>
      <Group align="end">
        <CommitInput
          label="Search by pool, URL, label, node or error"
          placeholder="job=node timed out"
          style={{ flex: "1 1 18rem" }}
          value={filter.search}
          error={OTHER_OPERATOR.test(filter.search) && "Only = compares a label. This is searched as text."}
          onCommit={(search) => setParams({ search })}
        />
        <NativeSelect label="Show" data={CHOICES} value={filter.show} onChange={(event) => setParams({ show: event.target.value })} />
      </Group>
      <Loaded query={targets}>
        {({ pools, problems = [], missingNodes = [] }) => (
          <>
            {missingNodes.length > 0 && (
              <Alert color="yellow">No answer from {missingNodes.join(", ")}. The state of the targets scraped there is unknown.</Alert>
            )}
            {problems.length > 0 && (
              <Alert color="red" title={plural(problems.length, "problem")}>
                <Stack gap={4} mah={240} tabIndex={0} style={{ overflowY: "auto", overflowWrap: "anywhere" }}>
                  {problems.map(({ subject, message }, index) => (
                    <Text key={index} size="sm">
                      <b>{subject}</b>: {message}
                    </Text>
                  ))}
                </Stack>
              </Alert>
            )}
            {pools ? <Pools pools={pools} filter={filter} /> : <NoTargets />}
          </>
        )}
      </Loaded>
    </Stack>
  );
}

function Pools({ pools, filter }: { pools: Pool[]; filter: Filter }) {
  const [count, setCount] = useState(POOLS_SHOWN);
  const isFiltered = filter.search !== "" || filter.show !== "";
  const found = pools.filter((pool) => !isFiltered || matching(pool, filter) > 0).sort((a, b) => rank(a) - rank(b));
  const totals = (["up", "down", "unknown", "dropped"] as const).map(
    (state) => `${formatCount(pools.reduce((sum, pool) => sum + pool[state], 0))} ${state}`,
  );
  return (
    <Stack gap="xs">
      <Text size="sm" c="dimmed">
        {plural(pools.length, "pool")}: {totals.join(", ")}
      </Text>
      {found.length === 0 && <Empty>No target matches.</Empty>}
      {found.slice(0, count).map((pool) => (
        <PoolSection key={pool.name} pool={pool} filter={filter} isOnly={found.length === 1} />
      ))}
      {found.length > count && (
        <Button variant="subtle" onClick={() => setCount(count * 2)}>
          Show more pools
        </Button>
      )}
    </Stack>
  );
}

function NoTargets() {
  return (
    <Section title="No scrape targets" note="This workspace scrapes nothing, or none of its targets has labels that you may read.">
      <Snippet title="1. Write a prometheus.yml, or use the one that you have" text={EXAMPLE} />
      <Snippet title="2. Start Flotilla with it" text="flotilla up --prometheus-config prometheus.yml" />
      <Text size="sm">
        With <span className="mono">flotilla serve</span>, set <span className="mono">--scrape.config-file</span> on every node. The targets
        appear in the workspace <span className="mono">default</span>. Other workspaces get theirs from scrapers or Kubernetes monitors.
      </Text>
    </Section>
  );
}
