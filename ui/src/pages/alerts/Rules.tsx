import { Badge, Button, Group, Stack, Text } from "@mantine/core";
import { send } from "../../api/client";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { LabelList } from "../../components/LabelList";
import { Link } from "../../components/Link";
import { Empty, Loaded } from "../../components/Loaded";
import { formatDuration, formatSeconds, plural } from "../../lib/format";
import { graphHref, pageHref, setParams, useParam } from "../../lib/url";
import { DeletedGroups } from "./DeletedGroups";
import { setExpanded, useIsExpanded } from "./expanded";
import { MatcherFilter, ReceiverFilter, StateFilter, useAddLabel, useSearch } from "./Filters";
import { Counts, GroupList, usePaged } from "./GroupList";
import { InstanceList } from "./InstanceList";
import { countStates, useRules } from "./instances";
import { ruleRoute } from "./ruleRoute";
import { arrange, containedIn, countRules, searchRules, type ShownRule, type ShownRuleGroup } from "./ruleSearch";
import { useClock } from "./time";
import { originName, REFRESH_MS, stateColor, type Alert, type RuleGroup } from "./types";

const RULES_SHOWN = 50;

export function Rules() {
  const { base, may } = useSession();
  const rules = useRules();
  const [chosen, mayListAlerts] = [useParam("receiver"), may("aps:ListAlertManagerAlerts")];
  const showsDeleted = useParam("deleted") !== "";
  const receiver = mayListAlerts ? chosen : "";
  const routed = useJson<Alert[]>(`${base}/alertmanager/api/v2/alerts`, {
    params: { receiver },
    enabled: !!receiver,
    refreshMs: REFRESH_MS,
  });
  return (
    <>
      <div className="filters">
        <MatcherFilter param="search" label="Filter by name or labels" />
        {mayListAlerts && <ReceiverFilter />}
      </div>
      {may("aps:DescribeWorkspace") && may("aps:GetRulerConfig") && (
        <Button
          size="compact-sm"
          variant="subtle"
          ml="auto"
          aria-expanded={showsDeleted}
          onClick={() => setParams({ deleted: showsDeleted ? "" : "1" })}
        >
          {showsDeleted ? "Hide" : "Show"} deleted groups
        </Button>
      )}
      {showsDeleted && <DeletedGroups />}
      <Loaded query={rules}>
        {({ groups }) =>
          receiver ? <Loaded query={routed}>{(alerts) => <List groups={groups} routed={alerts} />}</Loaded> : <List groups={groups} />
        }
      </Loaded>
    </>
  );
}

function List({ groups, routed }: { groups: RuleGroup[]; routed?: Alert[] }) {
  const found = searchRules(groups, useSearch("search"), routed && containedIn(routed));
  const rules = found.flatMap((group) => group.rules);
  useClock();
  return (
    <GroupList
      groups={arrange(found, useParam("state"))}
      toolbar={<StateFilter total={rules.length} counts={countRules(rules)} />}
      empty={<Empty>{groups.length > 0 ? "No rule matches." : "This workspace has no rules."}</Empty>}
      view={(group) => ({ hint: plural(group.rules.length, "rule"), aside: <Summary group={group} />, content: <Details group={group} /> })}
    />
  );
}

function Summary({ group: { name, file, origin, rules } }: { group: ShownRuleGroup }) {
  const { base, may } = useSession();
  const remove = async () => send(ruleRoute(base, file, name), { method: "DELETE" });
  return (
    <>
      <Counts counts={countRules(rules, ["failing", "firing", "pending"])} />
      {origin && (
        <Text size="xs" c="dimmed" className="one-line">
          From {originName(origin)}
        </Text>
      )}
      {may("aps:GetRulerConfig") && (
        <Link href={pageHref("alerts", { tab: "editor", namespace: file, group: name })}>
          {may("aps:PutRulerConfig") && !origin ? "Edit" : "View"}
        </Link>
      )}
      {may("aps:DeleteRulerConfig") && !origin && (
        <ActionDialog label="Delete" title="Delete this group?" isDangerous action={remove}>
          <span className="user-text">
            All rules of {file} / {name} are deleted, including those that the filters hide. Their alerts resolve. To restore the group,
            choose Show deleted groups.
          </span>
        </ActionDialog>
      )}
    </>
  );
}

function Details({ group: { interval, evaluationTime, waiting, rules } }: { group: ShownRuleGroup }) {
  const isExpanded = useIsExpanded();
  const [shown, more] = usePaged(rules, RULES_SHOWN, ({ key }) => isExpanded(key));
  return (
    <>
      <Text size="xs" c="dimmed">
        Runs every {formatDuration(interval)} and took {formatSeconds(evaluationTime)}.
      </Text>
      {waiting && (
        <Text size="xs" className="annotation user-text">
          Part of this group is {waiting}.
        </Text>
      )}
      <div className="rows">
        {shown.map((rule) => (
          <RuleRow key={rule.key} rule={rule} isExpanded={isExpanded(rule.key)} />
        ))}
      </div>
      {more}
    </>
  );
}

function RuleRow({ rule, isExpanded }: { rule: ShownRule; isExpanded: boolean }) {
  const { may } = useSession();
  const addLabel = useAddLabel("search");
  const { key, name, query, labels, duration, states, instances, lastError, skipped, waiting, evaluationTime, samplesRead } = rule;
  const counts = countStates(instances).filter(([, count]) => count > 0);
  return (
    <div role="group" aria-label={name}>
      <div className="row">
        <Stack gap={4}>
          <Group gap={6}>
            {states.map((state) => (
              <Badge key={state} color={stateColor(state)}>
                {state}
              </Badge>
            ))}
            <b>{name}</b>
            <LabelList labels={labels} onSelect={addLabel} />
            <Text size="xs" c="dimmed">
              {duration ? `for ${formatDuration(duration)}, ` : ""}took {formatSeconds(evaluationTime)}, read{" "}
              {plural(samplesRead, "sample")}
            </Text>
          </Group>
          <div className="mono annotation">{may("aps:QueryMetrics") ? <Link href={graphHref(query)}>{query}</Link> : query}</div>
          {skipped && <Text size="xs">Skipped, because {skipped}.</Text>}
          {waiting && <Text size="xs">This rule is {waiting}.</Text>}
          {lastError && (
            <Text size="xs" c="red" className="annotation user-text">
              {lastError}
            </Text>
          )}
        </Stack>
        {instances.length > 0 && (
          <Button size="compact-xs" variant="default" aria-expanded={isExpanded} onClick={() => setExpanded([key], !isExpanded)}>
            <span aria-hidden>{isExpanded ? "▾" : "▸"}&nbsp;</span>
            {counts.map(([state, count]) => `${count} ${state}`).join(", ")}
          </Button>
        )}
      </div>
      {isExpanded && instances.length > 0 && (
        <Stack gap={6} mb="xs" className="tree">
          <InstanceList instances={instances} onLabel={addLabel} />
        </Stack>
      )}
    </div>
  );
}
