import { useQuery } from "@tanstack/react-query";
import type { ReactNode } from "react";
import { fetchData } from "../../api/client";
import { useSession } from "../../app/session";
import { Snapshot } from "../../components/Freshness";
import type { Report } from "./types";

/** Loads the report with all metrics. It is expensive, so the tabs share it for a minute. */
export function WithReport({ children }: { children: (report: Report) => ReactNode }) {
  const route = `${useSession().base}/cost`;
  const report = useQuery({
    queryKey: [route],
    queryFn: ({ signal }) => fetchData<Report>(route, { params: { limit: 0 }, signal }),
    staleTime: 60_000,
  });
  return <Snapshot query={report}>{children}</Snapshot>;
}
