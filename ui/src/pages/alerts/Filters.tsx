import { Button, Group, NativeSelect } from "@mantine/core";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { CommitInput } from "../../components/Form";
import { formatCount } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";
import { equality, escapeRegex, formatMatcher, parseSearch, type Search } from "./matchers";
import { stateColor } from "./types";

/** The search in a parameter. An invalid one selects everything, and its field shows an error. */
export const useSearch = (param: string): Search => parseSearch(useParam(param)) ?? { words: [], matchers: [] };

/** Returns a function that adds a label to the search in a parameter. */
export function useAddLabel(param: string) {
  const text = useParam(param);
  return (name: string, value: string) => {
    const { words = [], matchers = [] } = parseSearch(text) ?? {};
    const quoted = words.map((word) => (/^[\w:.-]+$/.test(word) ? word : JSON.stringify(word)));
    setParams({ [param]: [...new Set([...quoted, ...[...matchers, equality(name, value)].map(formatMatcher)])].join(", ") });
  };
}

export function MatcherFilter({
  param,
  label,
  placeholder = 'DiskFull severity="page"',
}: {
  param: string;
  label: string;
  placeholder?: string;
}) {
  const text = useParam(param);
  return (
    <CommitInput
      label={label}
      placeholder={placeholder}
      spellCheck={false}
      value={text}
      error={!parseSearch(text) && 'This filter is ignored. Write words and matchers, such as disk job=~"node.*".'}
      onCommit={(value) => setParams({ [param]: value })}
    />
  );
}

/** The parameter `receiver` is a regular expression, as in the links of notifications. */
export function ReceiverFilter() {
  const { base, may } = useSession();
  const receiver = useParam("receiver");
  const known = useJson<{ name: string }[]>(`${base}/alertmanager/api/v2/receivers`, { enabled: may("aps:ListAlertManagerReceivers") });
  const options = [{ value: "", label: "All" }, ...(known.data ?? []).map(({ name }) => ({ value: escapeRegex(name), label: name }))];
  if (!options.some(({ value }) => value === receiver)) options.push({ value: receiver, label: receiver });
  if (!may("aps:ListAlertManagerReceivers") && !receiver) return null;
  return (
    <NativeSelect label="Receiver" data={options} value={receiver} onChange={(event) => setParams({ receiver: event.target.value })} />
  );
}

/** Buttons that set the parameter `state`, each with the number of its items. */
export function StateFilter({ total, counts }: { total: number; counts: [state: string, count: number][] }) {
  const chosen = useParam("state");
  const choices = [["", total] as const, ...counts];
  return (
    <Group role="group" aria-label="State" gap={6}>
      {choices.map(([state, count]) => (
        <Button
          key={state}
          size="compact-sm"
          variant={state === chosen ? "filled" : "light"}
          color={state ? (count > 0 ? stateColor(state) : "gray") : undefined}
          aria-pressed={state === chosen}
          onClick={() => setParams({ state })}
        >
          {state ? `${formatCount(count)} ${state}` : `All ${formatCount(count)}`}
        </Button>
      ))}
    </Group>
  );
}
