import { useQuery } from "@tanstack/react-query";
import { ApiError, fetchData } from "../../api/client";
import { rangeOf, runQuery, runRange, type Exemplar, type Range, type Result } from "../../api/prometheus";
import { useSession } from "../../app/session";
import { endOf, withLetter } from "../../graph/lines";
import { letterOf, limitsOf, timesOfPanel, viewOf, type Panel } from "./panels";

const EXEMPLARS_MAX = 2000;

export interface QueryResult extends Result {
  query: string;
  letter: string;
}

export interface PanelResult {
  /** The queries that succeeded. */
  results: QueryResult[];
  /** The errors of the others. */
  errors: Error[];
  range: Range;
  exemplars: Exemplar[];
  infos: string[];
}

/**
 * Runs the queries of a panel over one range. A refresh is skipped while the page is hidden or the last one still runs, and if the range
 * has a fixed end.
 */
export function usePanelResult(panel: Panel, refreshSeconds?: number, isVisible = true) {
  const { workspace, base, may } = useSession();
  const [isTable, times, { limit }] = [viewOf(panel) === "table", timesOfPanel(panel), limitsOf(panel)];
  const queries = panel.expr.map((query, index) => ({ query, letter: letterOf(panel, index) })).filter(({ query }) => query.trim());
  const hasExemplars = !isTable && panel.show_exemplars === "1" && may("aps:QueryExemplars");
  const refreshMs = refreshSeconds !== undefined && times.end === undefined && refreshSeconds * 1000;
  return useQuery({
    queryKey: ["panel", workspace, queries, isTable, times, limit, hasExemplars],
    enabled: isVisible && queries.length > 0,
    gcTime: 0,
    meta: { mayBeSlow: true },
    structuralSharing: false,
    refetchInterval: refreshMs,
    refetchOnWindowFocus: refreshMs !== false,
    queryFn: async ({ signal }): Promise<PanelResult> => {
      const range = rangeOf(times.seconds, times.end, times.step);
      const run = async ({ query, letter }: (typeof queries)[number]) => {
        const result = await (isTable
          ? runQuery(workspace, { query, time: times.end }, limit, signal)
          : runRange(workspace, query, range, limit, signal));
        const form = { query, start: range.start, end: endOf(range) };
        const found = hasExemplars
          ? await fetchData<{ exemplars: Exemplar[] }[] | null>(`${base}/api/v1/query_exemplars`, { form, signal })
          : [];
        return { ...result, query, letter, exemplars: (found ?? []).flatMap((series) => series.exemplars) };
      };
      const named = (letter: string) => (error: Error & Partial<ApiError>) =>
        new ApiError(withLetter(letter, error.message), error.status ?? 0, error.isTemporary);
      const outcomes = await Promise.all(queries.map((query) => run(query).catch(named(query.letter))));
      const errors = outcomes.filter((outcome) => outcome instanceof ApiError);
      const results = outcomes.flatMap((outcome) => (outcome instanceof ApiError ? [] : [outcome]));
      const fatal = results.length === 0 ? errors[0] : errors.find((error) => error.isTemporary);
      if (fatal) throw fatal;
      const exemplars = results.flatMap((result) => result.exemplars);
      const infos = [];
      if (exemplars.length > EXEMPLARS_MAX) infos.push(`Only the first ${EXEMPLARS_MAX} exemplars are shown.`);
      if (hasExemplars && exemplars.length === 0) infos.push("These series have no exemplars in this range.");
      return { results, errors, range, exemplars: exemplars.slice(0, EXEMPLARS_MAX), infos };
    },
  });
}
