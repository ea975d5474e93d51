import { Group, Stack, Text, Title } from "@mantine/core";
import { useMemo } from "react";
import { dashboardHref, useDashboards } from "../api/dashboards";
import { Link } from "../components/Link";
import { Failure, Loaded } from "../components/Loaded";
import { attempt } from "../lib/attempt";
import { isUnknownTimeZone } from "../lib/timeZone";
import { pageHref, useParams } from "../lib/url";
import { withValues } from "./interpolate";
import { readDashboard, type Dashboard } from "./read";
import { withRangeVariables } from "./requests";
import { Links } from "./RichText";
import { Rows } from "./Rows";
import type { Row } from "./schema";
import { SlowNotice } from "./SlowNotice";
import { TimeControls, TimeZoneSelect } from "./TimeControls";
import { useView } from "./useView";
import { VariableInput } from "./VariableInput";

const LINKS_MAX = 8;

/** The variables that rows and tabs declare, whose inputs are shown there. */
const nestedVariables = (rows: Row[] = []): string[] =>
  rows.flatMap((row) => [...(row.variableNames ?? []), ...nestedVariables(row.children)]);

function DashboardView({ name, dashboard }: { name: string; dashboard: Dashboard }) {
  const { view, time, calendar, reload, choose } = useView(dashboard);
  const [{ from, to }, { title, linkedTags }] = [time, dashboard];
  const all = useDashboards(linkedTags.length > 0).data?.dashboards ?? [];
  const linked = all.filter(
    (other) => other.name !== name && linkedTags.some((tags) => tags.every((tag) => other.tags.includes(String(tag)))),
  );
  const scope = useMemo(() => {
    if (!view.data) return new Map();
    const { variables, timing } = view.data;
    const timeZone = timing.timeZone ?? new Intl.DateTimeFormat().resolvedOptions().timeZone;
    return withValues(withRangeVariables(variables, timing), { __dashboard: title, __timezone: timeZone });
  }, [view.data, title]);
  const timezone = useParams().get("timezone");
  const zoneName = timezone ?? dashboard.timezone;
  const nested = new Set(nestedVariables(dashboard.rows));
  const inputOf = (name: string) => {
    const variable = view.data?.variables.get(name);
    return variable && <VariableInput key={name} variable={variable} onChange={(keys) => void choose(name, keys)} />;
  };
  return (
    <Stack gap="xs">
      <Group justify="space-between" gap="xs">
        <Title style={{ overflowWrap: "anywhere" }}>{title || name}</Title>
        <TimeControls {...time} calendar={calendar} onRefresh={reload}>
          <TimeZoneSelect current={calendar.timeZone} saved={dashboard.timezone} />
        </TimeControls>
      </Group>
      {isUnknownTimeZone(zoneName) && (
        <Text role="status" size="sm" c="orange">{`The time zone "${zoneName}" is unknown. Times are in the browser's time zone.`}</Text>
      )}
      <Loaded query={view}>
        {(loaded) => (
          <>
            <Group gap="6px 16px" fz="xs">
              {[...loaded.variables.keys()].filter((name) => !nested.has(name)).map(inputOf)}
              <Links links={dashboard.links} scope={scope} />
              {linked.length > LINKS_MAX ? (
                <Link href={pageHref("dashboards")}>{linked.length} related dashboards</Link>
              ) : (
                linked.map((other) => (
                  <Link key={other.name} href={dashboardHref(other.name, { from, to, ...(timezone && { timezone }) })}>
                    {other.title}
                  </Link>
                ))
              )}
            </Group>
            <SlowNotice />
            <Stack gap="xs" opacity={view.isPlaceholderData ? 0.5 : undefined}>
              <Rows rows={dashboard.rows} view={loaded} scope={scope} inputOf={inputOf} />
            </Stack>
          </>
        )}
      </Loaded>
    </Stack>
  );
}

export default function Viewer({ name, json }: { name: string; json: unknown }) {
  const dashboard = useMemo(() => attempt(() => readDashboard(json)), [json]);
  return dashboard instanceof Error ? <Failure error={dashboard} /> : <DashboardView name={name} dashboard={dashboard} />;
}
