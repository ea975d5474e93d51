import { useQuery } from "@tanstack/react-query";
import { rangeOf, runRange } from "../../api/prometheus";
import { Link } from "../../components/Link";
import { Empty, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { Graph } from "../../graph/Graph";
import { pageHref } from "../../lib/url";

/** The last hour of a query of the cluster's own metrics. */
export default function Trend({ title, query }: { title: string; query: string }) {
  const trend = useQuery({
    queryKey: ["trend", query],
    queryFn: async ({ signal }) => {
      const range = rangeOf(3600);
      return { range, ...(await runRange("system", query, range, 10, signal)) };
    },
    refetchInterval: 15_000,
  });
  return (
    <Section title={title} actions={<Link href={pageHref("query", { workspace: "system", "g0.expr": query })}>Open</Link>}>
      <Loaded query={trend}>
        {({ series, range }) =>
          series.length > 0 ? <Graph series={series} range={range} height={220} hasLegend={false} /> : <Empty>No data yet.</Empty>
        }
      </Loaded>
    </Section>
  );
}
