import { Badge, Button, Group, Modal, Paper, Stack, Text, UnstyledButton } from "@mantine/core";
import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { fetchData } from "../../api/client";
import { useSession } from "../../app/session";
import { DataTable, type Column } from "../../components/DataTable";
import { LabelList } from "../../components/LabelList";
import { Empty, Loaded } from "../../components/Loaded";
import { formatCount, formatSeconds, formatTime } from "../../lib/format";
import { setParams } from "../../lib/url";
import { RelabelSteps } from "./RelabelSteps";
import { filterParams, HEALTH_COLORS, matching, REFRESH_MS } from "./types";
import type { DroppedTarget, Filter, Pool, Target, Targets } from "./types";

const TARGETS_SHOWN = 50;

export function PoolSection({ pool, filter, isOnly }: { pool: Pool; filter: Filter; isOnly: boolean }) {
  const [chosen, choose] = useState<boolean>();
  const isOpen = chosen ?? isOnly;
  const counts = [
    [pool.down, "down", HEALTH_COLORS.down],
    [pool.writeErrors, "with write errors", "orange"],
    [pool.unknown, "unknown", HEALTH_COLORS.unknown],
    [pool.up, "up", HEALTH_COLORS.up],
    [pool.dropped, "dropped", "gray"],
    [filter.search ? matching(pool, filter) : 0, "found", "blue"],
  ] as const;
  const shown = counts.filter(([count]) => count > 0);
  return (
    <Paper component="section" aria-label={pool.name} withBorder miw={0}>
      <UnstyledButton w="100%" px="md" py="xs" aria-expanded={isOpen} onClick={() => choose(!isOpen)}>
        <Group justify="space-between" gap="xs">
          <Text fw={600} style={{ overflowWrap: "anywhere" }}>
            <span aria-hidden>{isOpen ? "▾" : "▸"}</span> {pool.name}
          </Text>
          <Group gap={6}>
            {shown.length === 0 && <Badge color="gray">no targets</Badge>}
            {shown.map(([count, text, color]) => (
              <Badge key={text} color={color}>
                {formatCount(count)} {text}
              </Badge>
            ))}
          </Group>
        </Group>
      </UnstyledButton>
      {isOpen && <PoolTargets key={JSON.stringify(filter)} pool={pool} filter={filter} />}
    </Paper>
  );
}

const COLUMNS: Column<Target>[] = [
  { title: "Target", cell: (target) => <Summary {...target} /> },
  { title: "Health", isNumeric: true, cell: ({ health }) => <Badge color={HEALTH_COLORS[health]}>{health}</Badge> },
  { title: "Last scrape", isNumeric: true, cell: (target) => <LastScrape {...target} /> },
  { title: "Node", isNumeric: true, cell: ({ node }) => node || "–" },
];

function PoolTargets({ pool, filter }: { pool: Pool; filter: Filter }) {
  const { base } = useSession();
  const [limit, setLimit] = useState(TARGETS_SHOWN);
  const [explained, explain] = useState<DroppedTarget | Target>();
  const isDropped = filter.show === "dropped";
  const route = `${base}/api/v1/targets`;
  const params = { ...filterParams(filter), scrapePool: pool.name, state: isDropped ? "dropped" : "active", limitPerPool: limit };
  const targets = useQuery({
    queryKey: [route, params],
    queryFn: ({ signal }) => fetchData<Targets>(route, { params, signal }),
    refetchInterval: REFRESH_MS,
    placeholderData: keepPreviousData,
  });
  const steps: Column<DroppedTarget> = {
    title: "Relabeling",
    isNumeric: true,
    cell: (target) =>
      Object.keys(target.discoveredLabels).length > 0 && (
        <Button size="compact-xs" variant="subtle" onClick={() => explain(target)}>
          Steps
        </Button>
      ),
  };
  const discovered: Column<DroppedTarget> = { title: "Discovered labels", cell: (one) => <LabelList labels={one.discoveredLabels} /> };
  const total = matching(targets.data?.pools?.[0] ?? pool, filter);
  const table = { pageSize: Infinity, minWidth: 720, empty: "This pool has no such targets." };
  return (
    <Stack gap="xs" px="md" pb="sm">
      <Loaded query={targets}>
        {({ activeTargets, droppedTargets }) =>
          isDropped ? (
            <DataTable {...table} rows={droppedTargets} columns={[discovered, steps]} />
          ) : (
            <DataTable {...table} rows={activeTargets} columns={[...COLUMNS, steps]} />
          )
        }
      </Loaded>
      {isDropped && !filter.search && total < pool.dropped && (
        <Empty>
          Only the first {formatCount(total)} of {formatCount(pool.dropped)} dropped targets are kept.
        </Empty>
      )}
      <Group gap="xs">
        {total > limit && (
          <Button size="compact-sm" variant="subtle" onClick={() => setLimit(limit * 2)}>
            Show more ({formatCount(limit)} of {formatCount(total)})
          </Button>
        )}
        {!isDropped && pool.dropped > 0 && (
          <Button size="compact-sm" variant="subtle" onClick={() => setParams({ show: "dropped" })}>
            Show dropped targets
          </Button>
        )}
      </Group>
      {explained && (
        <Modal opened size="xl" title={`Relabeling in ${pool.name}`} onClose={() => explain(undefined)}>
          <RelabelSteps target={explained} />
        </Modal>
      )}
    </Stack>
  );
}

function Summary({ scrapeUrl, labels, lastError, lastWriteError }: Target) {
  return (
    <Stack gap={4} style={{ overflowWrap: "anywhere" }}>
      <span className="mono">{scrapeUrl}</span>
      <LabelList labels={labels} />
      {[lastError, lastWriteError && `Write error: ${lastWriteError}`].filter(Boolean).map((error) => (
        <Text key={error} size="xs" c="red">
          {error}
        </Text>
      ))}
    </Stack>
  );
}

function LastScrape({ health, lastScrape, lastScrapeDuration, scrapeInterval }: Target) {
  return (
    <div>
      {health === "unknown" ? "–" : formatTime(lastScrape)}
      <Text size="xs" c="dimmed">
        {health !== "unknown" && `took ${formatSeconds(lastScrapeDuration)}, `}every {scrapeInterval}
      </Text>
    </div>
  );
}
