import { Text } from "@mantine/core";
import { skipToken, useQuery } from "@tanstack/react-query";
import { memo, useId, useMemo, type ComponentType } from "react";
import { runQuery, runRange } from "../api/prometheus";
import { ErrorBoundary } from "../app/ErrorBoundary";
import { useSession } from "../app/session";
import { endOf } from "../graph/lines";
import { attempt } from "../lib/attempt";
import { formatCount, formatDuration } from "../lib/format";
import { formatEnd, PANELS_MAX, panelsHref, QUERIES_MAX } from "../pages/query/panels";
import { styleFrames } from "./display";
import { framesOf } from "./frames";
import { interpolateMarkup, interpolateText, type Scope } from "./interpolate";
import { upgrade } from "./legacy";
import type { Content } from "./panels/content";
import { HeatmapPanel } from "./panels/HeatmapPanel";
import { BarGauge, Gauge, Pie, Stat } from "./panels/Readings";
import { TablePanel } from "./panels/TablePanel";
import { TimeSeries } from "./panels/TimeSeries";
import { fitRateInterval } from "./rateInterval";
import { requestsOf, type PanelRequest, type Request } from "./requests";
import { Links, RichText } from "./RichText";
import { supported, Unsupported, type Panel, type Position } from "./schema";
import { requireSupported } from "./support";
import { Tile, useVisibility } from "./Tile";
import { transform } from "./transforms";
import type { View } from "./useView";

const SERIES_MAX = { range: 1000, instant: 10_000 };

const BODIES: Record<string, ComponentType<Content>> = {
  timeseries: TimeSeries,
  stat: Stat,
  gauge: Gauge,
  bargauge: BarGauge,
  piechart: Pie,
  table: TablePanel,
  heatmap: HeatmapPanel,
  text: ({ panel: { options }, scope }) => (
    <RichText text={interpolateMarkup(options?.content ?? "", scope, options?.mode)} mode={options?.mode} />
  ),
};

function prepare(given: Panel) {
  if (given.missingElement !== undefined) throw new Error(`The dashboard has no element named "${given.missingElement}".`);
  requireSupported(given);
  const panel = upgrade(given);
  return { panel, Body: supported(BODIES, panel.type, "panel type") };
}

/** Part of a result would give wrong sums and stacks, so a panel fails if one of its queries fails or is cut. */
async function load(workspace: string, panel: Panel, scope: Scope, requests: PanelRequest[], view: View, signal: AbortSignal) {
  const run = async (planned: PanelRequest) => {
    const request = { ...planned, query: await fitRateInterval(planned.expr, planned.scope, view.measureInterval) };
    const { query, range, time, refId } = request;
    const limit = time === undefined ? SERIES_MAX.range : SERIES_MAX.instant;
    const { series, isCut, warnings } = await (time === undefined
      ? runRange(workspace, query, range, limit, signal)
      : runQuery(workspace, { query, time }, limit, signal));
    if (isCut) throw new Error(`Query ${refId} has more than ${formatCount(limit)} series. Narrow the variables, or open it in Query.`);
    return { request, series, warnings };
  };
  const answers = await Promise.all(requests.map(run));
  const frames =
    panel.type === "heatmap" ? [] : styleFrames(transform(framesOf(answers), panel.transformations ?? [], scope), panel, scope);
  return { answers, frames, warnings: [...new Set(answers.flatMap(({ warnings }) => warnings))] };
}

function queryHref(requests: Request[], type: string): string | undefined {
  if (!requests[0]) return undefined;
  const { range, time } = requests[0];
  const options = {
    tab: type === "heatmap" ? type : time === undefined ? "graph" : "table",
    range_input: formatDuration(Math.max(range.step, range.end - range.start)),
    end_input: formatEnd(time ?? endOf(range)),
  };
  const queries = [...new Set(requests.map(({ query }) => query))];
  const length = Math.min(PANELS_MAX, Math.ceil(queries.length / QUERIES_MAX));
  return panelsHref(Array.from({ length }, () => ({ ...options, expr: queries.splice(0, QUERIES_MAX) })));
}

const problem = (error: Error) => (
  <Text role="alert" className="tile-note" size="xs" c={error instanceof Unsupported ? "dimmed" : "red"}>
    {error instanceof TypeError ? `The JSON of this panel is damaged: ${error.message}` : error.message}
  </Text>
);

interface Props {
  panel: Panel;
  scope: Scope;
  position: Position;
  view: View;
}

export const PanelTile = memo(function PanelTile({ panel, scope, position, view }: Props) {
  const { workspace } = useSession();
  const { ref, isVisible } = useVisibility();
  const prepared = useMemo(() => attempt(() => prepare(panel)), [panel]);
  const requests = useMemo(() => attempt(() => (panel.type === "text" ? [] : requestsOf(panel, scope, view.timing))), [panel, scope, view]);
  const plan = prepared instanceof Error ? prepared : requests instanceof Error ? requests : { ...prepared, requests };
  // While a refresh runs, the last result stays. It must not stay for another range or host.
  const subject = JSON.stringify([useId(), view.choice, [...scope.values()].map(({ repeatedFor }) => repeatedFor)]);
  const result = useQuery({
    queryKey: ["dashboard", "panel", subject, view.loadedMs, panel],
    queryFn: plan instanceof Error ? skipToken : ({ signal }) => load(workspace, plan.panel, scope, plan.requests, view, signal),
    enabled: isVisible && !(plan instanceof Error),
    placeholderData: (last, query) => (query?.queryKey[2] === subject ? last : undefined),
    staleTime: Infinity,
    gcTime: 0,
    structuralSharing: false,
  });
  const { description = "", links = [], timeFrom, timeShift } = panel;
  const times = [view.timing.isRelative && timeFrom && `last ${timeFrom}`, timeShift && `${timeShift} earlier`].filter(Boolean).join(", ");
  const about = (description || links.length > 0) && (
    <>
      <RichText text={interpolateMarkup(description, scope)} />
      <Links links={links} scope={scope} />
    </>
  );
  return (
    <Tile
      ref={ref}
      title={interpolateText(panel.title + (times && !panel.hideTimeOverride ? ` (${times})` : ""), scope)}
      position={position}
      about={about}
      href={requests instanceof Error ? undefined : queryHref(result.data?.answers.map(({ request }) => request) ?? requests, panel.type)}
      isSmall={["stat", "singlestat", "gauge"].includes(panel.type) && position.w <= 6}
      isBusy={!(plan instanceof Error) && (result.isPending || result.isPlaceholderData)}
    >
      {plan instanceof Error
        ? problem(plan)
        : result.error
          ? problem(result.error)
          : result.data && (
              <ErrorBoundary fallback={problem} input={result.data}>
                {result.data.warnings.map((text) => (
                  <Text key={text} size="xs" c="orange" truncate title={text} flex="none">
                    {text}
                  </Text>
                ))}
                <plan.Body {...result.data} panel={plan.panel} scope={scope} />
              </ErrorBoundary>
            )}
    </Tile>
  );
});
