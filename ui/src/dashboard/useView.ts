import { keepPreviousData, useQuery, useQueryClient } from "@tanstack/react-query";
import { useEffect } from "react";
import { useSession } from "../app/session";
import { serverNowMs } from "../lib/clock";
import { parseDuration } from "../lib/format";
import { timeZoneOf } from "../lib/timeZone";
import { setParams, useParams } from "../lib/url";
import { refreshSeconds } from "../pages/query/panels";
import { lookUp, measureSampleInterval, measureScrapeInterval, SCRAPE_INTERVAL_MIN } from "./lookUp";
import type { MeasureInterval } from "./rateInterval";
import type { Dashboard } from "./read";
import type { Timing } from "./requests";
import { Unsupported } from "./schema";
import { parseInterval, periodOf } from "./time";
import { useTimeParams } from "./TimeControls";
import { resolveVariables, type Variable } from "./variables";

/** The time and the variables change together, so that a panel runs once for each change. */
export interface View {
  timing: Timing;
  variables: Map<string, Variable>;
  /** What the user has chosen. A refresh leaves it unchanged. */
  choice: string;
  loadedMs: number;
  /** Undefined if the address sets the scrape interval. */
  measureInterval?: MeasureInterval;
}

const OPTIONS_STALE_MS = 60_000;
const SAMPLE_INTERVAL_STALE_MS = 300_000;

/** Resolves the state in the address, and does so again at each refresh. */
export function useView(dashboard: Dashboard) {
  const [{ workspace }, client, params, time] = [useSession(), useQueryClient(), useParams(), useTimeParams(dashboard)];
  const { from, to } = time;
  const specs = dashboard.variables;
  const given = specs.filter(({ name }) => params.has(`var-${name}`)).map(({ name }) => [name, params.getAll(`var-${name}`)] as const);
  const scrapeParam = params.get("scrape_interval") ?? "";
  const calendar = { timeZone: timeZoneOf(params.get("timezone") ?? dashboard.timezone), weekStart: dashboard.weekStart };

  const load = async (chosen: Map<string, string[]>, changed?: string): Promise<View> => {
    if (specs.some(({ type, name, filters }) => type === "adhoc" && (filters?.length || chosen.get(name)?.[0])))
      throw new Unsupported("ad hoc filters");
    const now = Math.floor(serverNowMs() / 1000);
    const period = periodOf(from, to === "now" ? `now-${Math.round(parseDuration(dashboard.nowDelay) ?? 0)}s` : to, now, calendar);
    const cached = <T>(key: string, queryFn: () => Promise<T>) =>
      client.fetchQuery({
        queryKey: ["dashboard", "options", workspace, from, to, calendar, key],
        queryFn,
        // The first samples of a new workspace show at the next refresh.
        staleTime: ({ state: { data } }) => (Array.isArray(data) && data.length === 0 ? 0 : OPTIONS_STALE_MS),
      });
    const measure = () => measureScrapeInterval(workspace, Math.min(now, period.end)).catch(() => SCRAPE_INTERVAL_MIN);
    const timing = {
      ...period,
      ...calendar,
      now,
      isRelative: from.startsWith("now"),
      scrapeInterval: parseInterval(scrapeParam) ?? (await cached("", measure)),
    };
    const measureCached: MeasureInterval = async (selector, own, expected) => {
      const shifts = [own.start - period.start, own.end - period.end];
      const seconds = await client.fetchQuery({
        queryKey: ["dashboard", "options", workspace, from, to, calendar, shifts, selector, expected],
        // If the selector is invalid, the panel's own query reports that.
        queryFn: () => measureSampleInterval(workspace, selector, own, expected).catch(() => null),
        staleTime: ({ state: { data } }) => (data ? SAMPLE_INTERVAL_STALE_MS : OPTIONS_STALE_MS),
      });
      return seconds ?? 0;
    };
    const measureInterval = scrapeParam ? undefined : measureCached;
    const variables = await resolveVariables(specs, {
      timing,
      chosen,
      changed,
      measureInterval,
      lookUp: (query) => cached(query, () => lookUp(workspace, query, period)),
    });
    return {
      timing,
      variables,
      measureInterval,
      choice: JSON.stringify([from, to, calendar, [...variables.values()].map(({ keys }) => keys)]),
      loadedMs: serverNowMs(),
    };
  };

  const view = useQuery({
    queryKey: ["dashboard", "view", workspace, specs, from, to, calendar, given, scrapeParam],
    queryFn: () => load(new Map(given)),
    placeholderData: keepPreviousData,
    structuralSharing: false,
    gcTime: 0,
  });

  const { refetch } = view;
  const seconds = to.startsWith("now") ? refreshSeconds({ refresh: time.refresh }) : undefined;
  useEffect(() => {
    if (!seconds) return;
    const refresh = () => {
      // New data would end a drag over a graph.
      const isBusy = client.isFetching({ queryKey: ["dashboard"] }) > 0 || document.querySelector(".u-over:active");
      if (document.visibilityState === "visible" && !isBusy) void refetch();
    };
    const timer = setInterval(refresh, seconds * 1000);
    document.addEventListener("visibilitychange", refresh);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", refresh);
    };
  }, [client, refetch, seconds]);

  return {
    view,
    time,
    calendar,
    reload: () => {
      client.removeQueries({ queryKey: ["dashboard", "options"], fetchStatus: "idle" });
      void refetch();
    },
    /** Sets a variable, and then corrects the values in the address that depend on it. */
    choose: async (name: string, keys: string[]) => {
      setParams({ [`var-${name}`]: keys });
      const address = location.href;
      const { variables } = await load(new Map([...given, [name, keys]]), name);
      const resolved = given.flatMap(([other]) => variables.get(other) ?? []).filter(({ error }) => !error);
      if (location.href === address) setParams(Object.fromEntries(resolved.map(({ spec, keys }) => [`var-${spec.name}`, keys])), true);
    },
  };
}
