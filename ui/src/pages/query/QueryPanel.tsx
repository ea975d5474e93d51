import { Button, CloseButton, Group, Menu, Paper, Stack, Text } from "@mantine/core";
import { useSessionStorage } from "@mantine/hooks";
import { useState } from "react";
import { useSession } from "../../app/session";
import { Editor, NOT_RUN } from "../../components/Editor";
import { followLink } from "../../components/Link";
import { Empty, Loaded } from "../../components/Loaded";
import { toServerMs } from "../../lib/clock";
import { downloadCsv } from "../../lib/csv";
import { formatCount, formatSeconds, formatTime, plural } from "../../lib/format";
import { pageHref } from "../../lib/url";
import { Controls } from "./Controls";
import { MetricsBrowser } from "./MetricsBrowser";
import { letterOf, QUERIES_MAX, viewOf, type Panel } from "./panels";
import { csvRows } from "./ResultTable";
import { ResultView } from "./ResultView";
import { usePanelResult, type PanelResult } from "./usePanelResult";

const HISTORY_MAX = 30;
const TOOL = { size: "compact-sm", variant: "subtle" } as const;

interface Props {
  panel: Panel;
  /** The panel as it was last run. */
  shown: Panel;
  refreshSeconds?: number;
  onType: (expr: string[]) => void;
  onChange: (changes: Partial<Panel>) => void;
  onRemove?: () => void;
}

function describe({ results }: PanelResult): string {
  const series = results.reduce((sum, result) => sum + result.series.length, 0);
  const samples = results.reduce((sum, result) => sum + (result.samples ?? 0), 0);
  const seconds = Math.max(...results.map((result) => result.seconds ?? 0));
  return `${formatCount(series)} series, ${plural(samples, "sample")} read in ${formatSeconds(seconds)}`;
}

export function QueryPanel({ panel, shown, refreshSeconds, onType, onChange, onRemove }: Props) {
  const { may } = useSession();
  const result = usePanelResult(shown, refreshSeconds);
  const isRun = (expr: string[]) => expr.every((query, index) => query === shown.expr[index]);
  // Metrics, History and Explain concern the query that had the focus last.
  const [focused, setFocused] = useState(0);
  const current = Math.min(focused, panel.expr.length - 1);
  const [history, setHistory] = useSessionStorage<string[]>({ key: "flotilla.history", defaultValue: [] });
  const run = (expr: string, index = current) => {
    // A choice from Metrics or History replaces what was typed.
    setHistory([...new Set([expr, panel.expr[index] ?? "", ...history])].filter((query) => query.trim()).slice(0, HISTORY_MAX));
    const all = panel.expr.with(index, expr);
    if (!isRun(all)) return onChange({ expr: all });
    onType(all);
    if (expr.trim()) void result.refetch();
  };
  const addQuery = () => {
    setFocused(panel.expr.length);
    onChange({ expr: [...panel.expr, ""] });
  };
  const { data } = result;
  const explain = pageHref("explain", {
    query: panel.expr[current] ?? "",
    range: viewOf(panel) === "table" ? "" : panel.range_input || "1h",
    end: panel.end_input,
    step: panel.step_input,
  });
  return (
    <Paper component="section" aria-label="Query panel" withBorder p="md">
      <Stack gap="xs">
        {panel.expr.map((expr, index) => {
          const letter = letterOf(panel, index);
          return (
            <Group key={index} gap="xs" wrap="nowrap" align="start" onFocus={() => setFocused(index)}>
              {letter && (
                <Text w={14} mt={6} fw={600} c={index === current ? undefined : "dimmed"}>
                  {letter}
                </Text>
              )}
              <div style={{ flex: 1, minWidth: 0 }}>
                <Editor value={expr} onChange={(text) => onType(panel.expr.with(index, text))} onRun={() => run(expr, index)} />
              </div>
              {letter && (
                <CloseButton
                  mt={4}
                  aria-label={`Remove query ${letter}`}
                  onClick={() => onChange({ expr: panel.expr.toSpliced(index, 1) })}
                />
              )}
            </Group>
          );
        })}
        <Group gap={4}>
          {panel.expr.length < QUERIES_MAX && (
            <Button {...TOOL} onClick={addQuery}>
              Add query
            </Button>
          )}
          {may("aps:GetLabels") && <MetricsBrowser onSelect={run} />}
          <Menu position="bottom-start">
            <Menu.Target>
              <Button {...TOOL}>History</Button>
            </Menu.Target>
            <Menu.Dropdown maw="min(640px, 90vw)" mah={360} style={{ overflowY: "auto" }}>
              {history.length === 0 && <Menu.Label>No queries in this tab yet</Menu.Label>}
              {history.map((expr) => (
                <Menu.Item key={expr} onClick={() => run(expr)}>
                  <span className="mono">{expr}</span>
                </Menu.Item>
              ))}
            </Menu.Dropdown>
          </Menu>
          <Button {...TOOL} component="a" href={explain} onClick={followLink}>
            Explain
          </Button>
          {data && (
            <Button {...TOOL} onClick={() => downloadCsv("query.csv", csvRows(data.results))}>
              Download CSV
            </Button>
          )}
          {onRemove && (
            <Button {...TOOL} color="red" onClick={onRemove}>
              Remove panel
            </Button>
          )}
          <Text size="xs" c={isRun(panel.expr) ? "dimmed" : "orange"} ml="auto" role="status">
            {data &&
              (!isRun(panel.expr)
                ? NOT_RUN
                : result.isFetching
                  ? "Running…"
                  : `${describe(data)}, at ${formatTime(toServerMs(result.dataUpdatedAt))}`)}
          </Text>
        </Group>
        <Controls panel={panel} onChange={onChange} />
        {shown.expr.some((expr) => expr.trim()) ? (
          <Loaded query={result}>{(loaded) => <ResultView result={loaded} panel={panel} onChange={onChange} />}</Loaded>
        ) : (
          <Empty>Type an expression and press Enter, or choose one of the metrics.</Empty>
        )}
      </Stack>
    </Paper>
  );
}
