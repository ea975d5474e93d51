import { Group, SimpleGrid, Text } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { fetchData } from "../../api/client";
import { rangeOf } from "../../api/prometheus";
import { useSession } from "../../app/session";
import { Editor, NOT_RUN } from "../../components/Editor";
import { CommitInput, TimeInput } from "../../components/Form";
import { Empty, Loaded } from "../../components/Loaded";
import { Section, Stat } from "../../components/Section";
import { useTyped } from "../../lib/draft";
import { formatBytes, formatSeconds, parseDuration, plural } from "../../lib/format";
import { setParams, useParam, type Changes } from "../../lib/url";
import { formatEnd, timesOfPanel } from "../query/panels";
import { PlanTree, type Plan } from "./PlanTree";
import { Timeline, type ShardRun } from "./Timeline";

interface Explanation {
  plan: Plan;
  shards: ShardRun[];
  queueTime: number;
  prepareTime: number;
  evalTime: number;
  peakBytes: number;
  peakSamples: number;
}

export default function ExplainPage() {
  const { base } = useSession();
  const [query, range] = [useParam("query"), useParam("range")];
  const [seconds, stepText] = [parseDuration(range), useParam("step")];
  const { end, step } = timesOfPanel({ range_input: range, end_input: useParam("end"), step_input: stepText });
  const [typed, setTyped, discardTyped] = useTyped("explained query", query);
  const change = (changes: Changes) => {
    setParams({ query: typed, ...changes });
    discardTyped();
  };
  const result = useQuery({
    queryKey: ["explain", base, query, seconds, end, step],
    gcTime: 0,
    enabled: query.trim() !== "",
    queryFn: async ({ signal }) => {
      const form = {
        query,
        explain: "analyze",
        nocache: 1,
        limit: 1,
        ...(seconds ? { ...rangeOf(seconds, end, step), last: undefined } : { time: end }),
      };
      return (await fetchData<{ explain: Explanation }>(`${base}/api/v1/${seconds ? "query_range" : "query"}`, { form, signal })).explain;
    },
  });
  return (
    <>
      <Editor value={typed} onChange={setTyped} onRun={() => (typed === query && query.trim() ? void result.refetch() : change({}))} />
      <Group gap="xs" align="end">
        <CommitInput
          size="xs"
          w={160}
          label="Range"
          placeholder="instant query"
          value={range}
          error={range && !seconds && "Use 5m, 2h, 7d"}
          onCommit={(text) => change({ range: text })}
        />
        <TimeInput
          size="xs"
          label={end === undefined ? "End (now)" : "End"}
          seconds={end}
          onChange={(time) => change({ end: time === undefined ? "" : formatEnd(time) })}
        />
        {seconds && (
          <CommitInput
            size="xs"
            w={64}
            label="Step"
            placeholder="auto"
            value={stepText}
            error={stepText && !step && "Use 15s"}
            onCommit={(text) => change({ step: text })}
          />
        )}
        <Text size="xs" c="orange" role="status">
          {result.data && typed !== query && NOT_RUN}
        </Text>
      </Group>
      {query.trim() ? (
        <Loaded query={result}>{(explanation) => <Report {...explanation} />}</Loaded>
      ) : (
        <Empty>Run a query to see its plan and what each shard did. The result cache is bypassed.</Empty>
      )}
    </>
  );
}

function Report({ plan, shards, queueTime, prepareTime, evalTime, peakBytes, peakSamples }: Explanation) {
  return (
    <>
      <SimpleGrid cols={{ base: 2, md: 4 }}>
        <Stat label="Queue" value={formatSeconds(queueTime)} />
        <Stat label="Preparation" value={formatSeconds(prepareTime)} />
        <Stat label="Evaluation" value={formatSeconds(evalTime)} />
        <Stat label="Peak memory" value={formatBytes(peakBytes)} note={plural(peakSamples, "sample")} />
      </SimpleGrid>
      <Section title="Plan" note="Work that runs on the shards reduces the data that is sent to the coordinator.">
        <PlanTree plan={plan} />
      </Section>
      <Section title="Shards" note="Gray is the time in the queue, color the evaluation.">
        <Timeline shards={shards} />
      </Section>
    </>
  );
}
