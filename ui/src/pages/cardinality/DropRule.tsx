import { Alert, Badge, Button, Group, Modal, Stack, Text, TextInput } from "@mantine/core";
import { useDebouncedValue, useDisclosure } from "@mantine/hooks";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { fetchData } from "../../api/client";
import { useChange } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Failure, Loaded } from "../../components/Loaded";
import { formatCount } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";
import { ReaderTable } from "../cost/Readers";
import type { Reader } from "../cost/types";
import { dropGrowth, editRules, isCovered, useIngestRules, type RelabelRule } from "./rules";

const OUTCOMES = ["dropped", "changed", "merged", "refused"] as const;
type Outcome = (typeof OUTCOMES)[number];
type DryRun = Record<Outcome | "examined", number> & { isSample: boolean; examples: Record<Outcome, Example[]>; readers?: Reader[] };
type Example = string | { from: string; to: string } | { from: string[]; into: string } | { series: string; error: string };

function describe(example: Example): string {
  if (typeof example === "string") return example;
  if ("error" in example) return `${example.series}: ${example.error}`;
  return "to" in example ? `${example.from} → ${example.to}` : `${example.from.join(" and ")} → ${example.into}`;
}

export function DropRule({ name, draft }: { name: string; draft: RelabelRule }) {
  const [isOpen, { open, close }] = useDisclosure();
  const isDropped = isCovered(draft, useIngestRules().data?.write_relabel_configs);
  return (
    <>
      {isDropped ? (
        <Badge color="gray">dropped</Badge>
      ) : (
        <Button size="compact-xs" variant="subtle" aria-label={`Drop ${name}`} onClick={open}>
          Drop…
        </Button>
      )}
      <DraftDialog isOpen={isOpen} draft={draft} close={close} />
    </>
  );
}

/** The rule that the address of the page proposes, as in the link of a problem. */
export function LinkedDropRule() {
  const metric = useParam("drop_metric");
  const job = useParam("drop_job");
  const draft = dropGrowth(metric, job, useParam("drop_label"));
  const close = () => setParams({ drop_metric: null, drop_job: null, drop_label: null }, true);
  return metric || job ? <DraftDialog key={JSON.stringify(draft)} isOpen draft={draft} close={close} /> : null;
}

function DraftDialog({ isOpen, draft, close }: { isOpen: boolean; draft: RelabelRule; close: () => void }) {
  return (
    <Modal opened={isOpen} onClose={close} title="Draft a drop rule" size="lg" closeButtonProps={{ "aria-label": "Close" }}>
      <Draft draft={draft} close={close} />
    </Modal>
  );
}

function Draft({ draft, close }: { draft: RelabelRule; close: () => void }) {
  const { base, may } = useSession();
  const [regex, setRegex] = useState(draft.regex);
  const [tried] = useDebouncedValue(regex, 400);
  const rule = { ...draft, regex: tried };
  // Stored series have already passed the current rules, so only the new one is tried.
  const dryRun = useQuery({
    queryKey: ["dry-run", base, rule],
    queryFn: ({ signal }) =>
      fetchData<DryRun>(`${base}/ingest-rules/dry-run`, { params: { readers: "true" }, json: { write_relabel_configs: [rule] }, signal }),
    gcTime: 0,
  });
  const isInForce = isCovered(rule, useIngestRules().data?.write_relabel_configs);
  const apply = useChange(() => editRules(base, (rules) => (isCovered(rule, rules) ? rules : [...rules, rule])));
  return (
    <Stack gap="sm">
      <TextInput
        label={draft.source_labels ? `Drop series whose ${draft.source_labels.join(";")} matches` : "Remove labels whose name matches"}
        description="A regular expression. It applies to new samples from senders and scrapes. Stored samples stay. The results of this workspace’s own rules are never dropped, although the dry run counts them."
        value={regex}
        onChange={(event) => setRegex(event.target.value)}
      />
      {isInForce ? (
        <Alert role="note">An ingest rule already drops this.</Alert>
      ) : (
        <Loaded query={dryRun}>{(result) => <Outcomes result={result} />}</Loaded>
      )}
      <Failure error={apply.error} />
      <Group justify="end">
        <Button variant="default" onClick={close}>
          Back
        </Button>
        {may("aps:PutIngestRules") && (
          <Button
            color="red"
            disabled={isInForce || !dryRun.isSuccess || tried !== regex}
            loading={apply.isPending}
            onClick={() => apply.run(undefined, close)}
          >
            Apply rule
          </Button>
        )}
      </Group>
    </Stack>
  );
}

function Outcomes({ result }: { result: DryRun }) {
  const outcomes = OUTCOMES.filter((outcome) => result[outcome] > 0);
  return (
    <>
      <Text size="sm">
        The dry run examined {result.isSample && "a sample of "}
        {formatCount(result.examined)} series of the last hour.{outcomes.length === 0 && " The rule affects none of them."}
      </Text>
      {outcomes.map((outcome) => (
        <Alert
          key={outcome}
          color={outcome === "merged" ? "red" : "orange"}
          title={`${formatCount(result[outcome])} series would be ${outcome}`}
        >
          {outcome === "merged" && <Text size="sm">They would get identical labels, so their samples would mix.</Text>}
          {result.examples[outcome].map((example, index) => (
            <div key={index} className="mono" style={{ marginTop: 6 }}>
              {describe(example)}
            </div>
          ))}
        </Alert>
      ))}
      <Readers readers={result.readers} />
    </>
  );
}

function Readers({ readers }: { readers?: Reader[] }) {
  if (!readers) return <Text size="sm">It is not known which rules and dashboards read these metrics.</Text>;
  if (readers.length === 0) return <Text size="sm">No rule, uploaded dashboard or saved page names these metrics.</Text>;
  return (
    <>
      <Text size="sm">These read the affected metrics:</Text>
      <ReaderTable readers={readers} empty="" />
    </>
  );
}
