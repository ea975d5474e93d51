import { Text } from "@mantine/core";
import { useQueryClient } from "@tanstack/react-query";
import { useState } from "react";
import { Failure, Loaded } from "../../components/Loaded";
import { COLUMNS } from "../../dashboard/layout";
import type { Position } from "../../dashboard/schema";
import { Grid, Tile, useVisibility } from "../../dashboard/Tile";
import { periodOf } from "../../dashboard/time";
import { TimeControls, useTimeParams, zoomTo } from "../../dashboard/TimeControls";
import { attempt } from "../../lib/attempt";
import { serverNowMs, toServerMs } from "../../lib/clock";
import { formatDuration, formatTime } from "../../lib/format";
import { formatEnd, panelsHref, refreshSeconds, timesOfPanel, type Page, type Panel } from "./panels";
import { ResultView } from "./ResultView";
import { usePanelResult } from "./usePanelResult";

const TILE_ROWS = 9;

function SavedTile({ saved, position, refresh }: { saved: Panel; position: Position; refresh?: number }) {
  const [changes, setChanges] = useState<Partial<Panel>>({});
  const panel = { ...saved, ...changes };
  const { ref, isVisible } = useVisibility();
  const result = usePanelResult(panel, refresh, isVisible);
  const change = (more: Partial<Panel>) => {
    const { seconds, end = 0 } = timesOfPanel({ ...panel, ...more });
    if (more.end_input) zoomTo(end - seconds, end);
    else setChanges({ ...changes, ...more });
  };
  return (
    <Tile ref={ref} title={panel.expr.join(", ")} position={position} href={panelsHref([panel])} isBusy={result.isFetching}>
      <div>
        <Loaded query={result}>{(loaded) => <ResultView result={loaded} panel={panel} height={180} onChange={change} />}</Loaded>
        {result.data && (
          <Text size="xs" c="dimmed">
            As of {formatTime(toServerMs(result.dataUpdatedAt))}
          </Text>
        )}
      </div>
    </Tile>
  );
}

/** A saved page without its editors. Each panel keeps its own time range until the user chooses one for all. */
export default function SavedGrid({ page }: { page: Page }) {
  const client = useQueryClient();
  const time = useTimeParams({ from: "", to: "now", refresh: page.refresh });
  const range = attempt(() => {
    if (!time.from) return {};
    const { start, end } = periodOf(time.from, time.to, serverNowMs() / 1000);
    return { range_input: formatDuration(end - start), end_input: time.to === "now" ? "" : formatEnd(end), step_input: "" };
  });
  const positionOf = (index: number) => {
    const w = index % 2 === 0 && index === page.panels.length - 1 ? COLUMNS : COLUMNS / 2;
    return { x: (index % 2) * w, y: Math.floor(index / 2) * TILE_ROWS, w, h: TILE_ROWS };
  };
  return (
    <>
      <TimeControls {...time} onRefresh={() => void client.invalidateQueries({ queryKey: ["panel"] })} />
      {range instanceof Error ? (
        <Failure error={range} />
      ) : (
        <Grid>
          {page.panels.map((panel, index) => (
            <SavedTile key={index} saved={{ ...panel, ...range }} position={positionOf(index)} refresh={refreshSeconds(time)} />
          ))}
        </Grid>
      )}
    </>
  );
}
