import { Button, Modal } from "@mantine/core";
import { absent, useEditing, type Stored } from "../../api/editing";
import { useSession } from "../../app/session";
import { Loaded } from "../../components/Loaded";
import { useDraft } from "../../lib/draft";
import { historyEntry, setParams, useParam } from "../../lib/url";
import { formatMatchers } from "./matchers";
import { narrowed, readSilence } from "./silence";
import { fieldsOf, NEW_TIMES, printDraft, type Draft } from "./silenceDraft";
import { SilenceForm } from "./SilenceForm";
import type { Matcher } from "./types";

/** Opens the form for a new silence. With `isExact`, the matchers are the labels of one alert, and only that one is meant. */
export function SilenceButton({ label, matchers, isExact }: { label: string; matchers: Matcher[]; isExact?: boolean }) {
  return (
    useSession().may("aps:PutAlertManagerSilences") && (
      <Button
        size="compact-xs"
        variant="subtle"
        onClick={() => setParams({ new: "1", matchers: formatMatchers(matchers), exact: isExact ? "1" : "" })}
      >
        {label}
      </Button>
    )
  );
}

/**
 * The form of a silence, which the parameter `new`, `edit` or `recreate` opens. It belongs to the page and not to a row, so it stays open
 * when the page is reloaded or the alert resolves. Its draft belongs to one entry of the history, so an abandoned one does not return.
 */
export function SilenceDialog() {
  const session = useSession();
  const { base, may, principal } = session;
  const [opening, edited, recreated] = [useParam("new"), useParam("edit"), useParam("recreate")];
  const [named, filter, comment] = [useParam("matchers"), useParam("filter"), useParam("comment")];
  const isExact = useParam("exact") !== "";
  const key = `silence ${historyEntry()}`;
  const [, , discard] = useDraft(key, null);
  if (!(opening || edited || recreated) || !may("aps:PutAlertManagerSilences")) return null;
  // A link in a notification has its matchers in `filter`. Next to `matchers`, that parameter belongs to the list of alerts.
  const [matchers, author] = [named || filter, principal?.split(/[:/]/).at(-1) ?? ""];
  const close = () => {
    discard();
    setParams({ new: "", edit: "", recreate: "", matchers: "", exact: "", comment: "", filter: named && filter }, true);
  };
  const read = async (): Promise<Stored<Draft>> => {
    if (!edited && !recreated)
      return absent({ fields: { matchers: isExact ? await narrowed(session, matchers) : matchers, ...NEW_TIMES, author, comment } });
    const { value: source, ...version } = await readSilence(base, edited || recreated);
    const fields = fieldsOf(source);
    return edited ? { ...version, value: { fields, source } } : absent({ fields: { ...fields, ...NEW_TIMES, author }, source });
  };
  return (
    <Modal opened onClose={close} title={edited ? "Edit silence" : "New silence"} size="lg" closeButtonProps={{ "aria-label": "Close" }}>
      <Editor key={key} id={key} read={read} close={close} />
    </Modal>
  );
}

function Editor({ id, read, close }: { id: string; read: () => Promise<Stored<Draft>>; close: () => void }) {
  const query = useEditing({ key: id, read, print: printDraft });
  return <Loaded query={query}>{(editing) => <SilenceForm editing={editing} close={close} />}</Loaded>;
}
