import { Alert, Button, Group, NativeSelect, Text, TextInput } from "@mantine/core";
import { useState } from "react";
import { fetchJson } from "../../api/client";
import { absent, readStored, useEditing, type Editing, type Write } from "../../api/editing";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { DialogButton, DialogFooter } from "../../components/ActionDialog";
import { CodeInput } from "../../components/CodeInput";
import { EditStatus } from "../../components/EditStatus";
import { Form } from "../../components/Form";
import { Link } from "../../components/Link";
import { Loaded } from "../../components/Loaded";
import { useDraftKeys } from "../../lib/draft";
import { plural } from "../../lib/format";
import { navigate, pageHref, setParams, useParam } from "../../lib/url";
import type { CheckedRule } from "./recorded";
import { RulePreview } from "./RulePreview";
import { ruleRoute } from "./ruleRoute";
import { originName, type RuleGroup } from "./types";
import { useValidation, Validation, Warnings } from "./Validation";

const PREVIEWS_MAX = 20;
const DRAFT = "rule group ";
const EXAMPLE = `name: example
rules:
  - alert: TargetDown
    expr: up == 0
    for: 5m
    labels:
      severity: page
    annotations:
      summary: "{{ $labels.instance }} is down"
`;

/** Where a group is stored. `group` is empty for a new one. */
type Place = { namespace: string; group: string };
type Value = { namespace: string; text: string };

const keyOf = ({ namespace, group }: Place) => DRAFT + JSON.stringify({ namespace, group });

export default function RuleEditor() {
  const place = { namespace: useParam("namespace"), group: useParam("group") };
  const [last, setLast] = useState<{ key: string; warnings: string[] }>();
  const key = keyOf(place);
  // Warnings, such as that the operator's file overrides the change, keep the user in the editor.
  const onSaved = (saved: Place, warnings: string[]) => {
    setLast({ key: keyOf(saved), warnings });
    navigate(pageHref("alerts", warnings.length > 0 ? { tab: "editor", ...saved } : { tab: "rules" }));
  };
  return (
    <>
      <OtherDrafts current={key} />
      {last?.key === key && <Warnings title="The group was saved with warnings" texts={last.warnings} />}
      <GroupEditor key={key} place={place} onSaved={onSaved} />
    </>
  );
}

function GroupEditor({ place, onSaved }: Omit<Props, "editing">) {
  const { base } = useSession();
  const { namespace, group } = place;
  const blank = { namespace: namespace || "default", text: EXAMPLE };
  const parse = async (response: Response) => ({ namespace, text: await response.text() });
  const resource = {
    key: keyOf(place),
    read: async () =>
      group ? readStored(ruleRoute(base, namespace, group), parse, { blank, params: { verbatim: "true" } }) : absent(blank),
    print: (value: Value) => `# namespace: ${value.namespace}\n${value.text}`,
  };
  return <Loaded query={useEditing(resource)}>{(editing) => <GroupForm place={place} editing={editing} onSaved={onSaved} />}</Loaded>;
}

/** The tab opens without parameters, so these links lead back to the groups that were being edited. */
function OtherDrafts({ current }: { current: string }) {
  const keys = useDraftKeys().filter((key) => key.startsWith(DRAFT) && key !== current);
  if (keys.length === 0) return null;
  return (
    <Alert role="note" title="Unsaved drafts" style={{ overflowWrap: "anywhere" }}>
      <Group gap="md">
        {keys.map((key) => {
          const place = JSON.parse(key.slice(DRAFT.length)) as Place;
          return (
            <Link key={key} href={pageHref("alerts", { tab: "editor", ...place })}>
              {place.group ? `${place.namespace} / ${place.group}` : `New group${place.namespace && ` in ${place.namespace}`}`}
            </Link>
          );
        })}
      </Group>
    </Alert>
  );
}

interface Props {
  place: Place;
  editing: Editing<Value>;
  onSaved: (saved: Place, warnings: string[]) => void;
}

/** Returns what overwrites the changes to a namespace, if anything does. */
function useOrigin(namespace: string): string | undefined {
  const { base, may } = useSession();
  const options = { params: { exclude_alerts: "true" }, enabled: may("aps:ListRules") };
  return useData<{ groups: RuleGroup[] }>(`${base}/api/v1/rules`, options).data?.groups.find(({ file }) => file === namespace)?.origin;
}

function GroupForm({ place, editing, onSaved }: Props) {
  const { base, may } = useSession();
  const { value, setValue, stored } = editing;
  const [preview, setPreview] = useState({ text: "", runs: 0 });
  const range = useParam("range", "6h");
  const validation = useValidation<{ name: string; rules: CheckedRule[] }>(`${base}/api/v1/check_rules`, value.text);
  const { valid } = validation;
  const previewed = (preview.text === value.text && valid?.rules) || [];
  const [storedOrigin, typedOrigin] = [useOrigin(place.namespace), useOrigin(value.namespace)];
  const isReadOnly = stored.exists && !!storedOrigin;
  const origin = isReadOnly ? storedOrigin : typedOrigin;
  return (
    <>
      {origin && (
        <Alert role="note" className="user-text">
          This namespace comes from {originName(origin)} and is read-only here. Change the rules at their source.
        </Alert>
      )}
      {place.group && !stored.exists && !editing.outdated && (
        <Text size="sm">
          The namespace {place.namespace} has no group {place.group}. Saving creates a group.
        </Text>
      )}
      <TextInput
        label="Namespace"
        maw={320}
        required
        readOnly={isReadOnly || (stored.exists && !may("aps:DeleteRulerConfig"))}
        value={value.namespace}
        onChange={(event) => setValue({ ...value, namespace: event.target.value })}
      />
      <CodeInput label="Rule group" readOnly={isReadOnly} value={value.text} onChange={(text) => setValue({ ...value, text })} />
      <Validation of={validation}>{({ rules }) => `The group is valid and has ${plural(rules.length, "rule")}.`}</Validation>
      <EditStatus editing={editing} />
      <Group gap="xs">
        {may("aps:QueryMetrics") && (
          <>
            <Button size="xs" variant="default" disabled={!valid} onClick={() => setPreview({ text: value.text, runs: preview.runs + 1 })}>
              Preview over the last
            </Button>
            <NativeSelect
              size="xs"
              aria-label="Preview range"
              data={["1h", "6h", "1d", "7d"]}
              value={range}
              onChange={(event) => setParams({ range: event.target.value })}
            />
          </>
        )}
        {may("aps:PutRulerConfig") && !origin && valid && value.namespace && editing.canSave && (
          <Save place={place} name={valid.name} editing={editing} onSaved={onSaved} />
        )}
      </Group>
      {previewed.slice(0, PREVIEWS_MAX).map((rule, index) => (
        <RulePreview key={`${preview.runs} ${index}`} rule={rule} group={previewed} range={range} />
      ))}
      {previewed.length > PREVIEWS_MAX && <Alert>Only the first {PREVIEWS_MAX} rules are previewed.</Alert>}
    </>
  );
}

function Save({ place, name, editing, onSaved }: Props & { name: string }) {
  const { base } = useSession();
  const { namespace } = editing.value;
  const moves = editing.stored.exists && (namespace !== place.namespace || name !== place.group);
  const target = `${name} in the namespace ${namespace}`;
  let effect = `This ${editing.stored.exists ? "replaces" : "creates"} the group ${target}.`;
  if (moves) effect = `The group ${place.group} in the namespace ${place.namespace} becomes ${target}.`;
  const write: Write<Value> = ({ text: yaml }, headers) => {
    // A group that is stored under a name without a route could not be opened again.
    ruleRoute(base, namespace, name);
    return moves
      ? fetchJson(`${ruleRoute(base, place.namespace, place.group)}/move`, { params: { to: namespace }, yaml, headers })
      : fetchJson(ruleRoute(base, namespace), { yaml, headers });
  };
  if (editing.isSaving)
    return (
      <Button size="xs" loading>
        Save group
      </Button>
    );
  return (
    <DialogButton isPrimary label="Save group" title="Save this group?">
      {(close) => (
        <Form onSubmit={() => editing.save(write, (warnings) => onSaved({ namespace, group: name }, warnings))}>
          <Text size="sm" mb="sm" style={{ overflowWrap: "anywhere" }}>
            {effect}
          </Text>
          <DialogFooter confirm="Save" isPending={false} close={close} />
        </Form>
      )}
    </DialogButton>
  );
}
