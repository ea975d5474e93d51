import { useQueries } from "@tanstack/react-query";
import { useMemo } from "react";
import { fetchData } from "../../api/client";
import { useSession } from "../../app/session";
import { inferUnit, metadataNames } from "../../graph/inferUnit";
import type { Group } from "../../graph/lines";
import type { QueryResult } from "./usePanelResult";

const LOOKUPS_MAX = 12;

const unitsOf = (lookups: { data?: string }[]) => lookups.map(({ data }) => data);

/** Gives each result its unit: the chosen one, or else the one that follows from the metadata or the names of its metrics. */
export function useGroups(results: QueryResult[], chosen: string): Group[] {
  const { base, may } = useSession();
  const names = useMemo(() => [...new Set(results.flatMap(({ query }) => metadataNames(query)))].slice(0, LOOKUPS_MAX), [results]);
  const declared = useQueries({
    queries: names.map((metric) => ({
      queryKey: ["unit", base, metric],
      queryFn: async () => {
        const found = await fetchData<Record<string, { unit: string }[]>>(`${base}/api/v1/metadata`, { params: { metric } });
        return Object.values(found)[0]?.[0]?.unit ?? "";
      },
      enabled: !chosen && may("aps:GetMetricMetadata"),
      staleTime: 300_000,
    })),
    combine: unitsOf,
  });
  return useMemo(
    () =>
      results.map(({ query, letter, series }) => {
        const inferred = inferUnit(query, (name) => declared[names.indexOf(name)]);
        // A native histogram is drawn as its count.
        const hasHistograms = series.some(({ histograms }) => histograms);
        return { letter, series, unit: chosen || (hasHistograms ? inferred.replace(/^[a-z]+/, "") : inferred) };
      }),
    [results, names, declared, chosen],
  );
}
