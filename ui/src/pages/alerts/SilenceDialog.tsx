import { Button, Modal } from "@mantine/core";
import { useQuery } from "@tanstack/react-query";
import { useSession } from "../../app/session";
import { Loaded } from "../../components/Loaded";
import { setParams, useParam } from "../../lib/url";
import { formatMatchers } from "./matchers";
import { readSilence } from "./silence";
import { draftOf, newDraft } from "./silenceDraft";
import { SilenceForm } from "./SilenceForm";
import { REFRESH_MS, type Matcher } from "./types";

/** Opens the form for a new silence. */
export function SilenceButton({ label, matchers }: { label: string; matchers: Matcher[] }) {
  return (
    useSession().may("aps:PutAlertManagerSilences") && (
      <Button size="compact-xs" variant="subtle" onClick={() => setParams({ new: "1", matchers: formatMatchers(matchers) })}>
        {label}
      </Button>
    )
  );
}

const useAuthor = () => useSession().principal?.split(/[:/]/).at(-1) ?? "";

/**
 * The form of a silence, which the parameter `new`, `edit` or `recreate` opens. It belongs to the page and not to a row, so it stays open
 * when the page is reloaded or the alert resolves.
 */
export function SilenceDialog() {
  const { may } = useSession();
  const [isNew, edited, recreated] = [useParam("new") !== "", useParam("edit"), useParam("recreate")];
  const [named, filter, comment, author] = [useParam("matchers"), useParam("filter"), useParam("comment"), useAuthor()];
  if (!(isNew || edited || recreated) || !may("aps:PutAlertManagerSilences")) return null;
  // A link in a notification has its matchers in `filter`. Next to `matchers`, that parameter belongs to the list of alerts.
  const matchers = named || filter;
  const close = () => setParams({ new: "", edit: "", recreate: "", matchers: "", comment: "", filter: named && filter }, true);
  return (
    <Modal opened onClose={close} title={edited ? "Edit silence" : "New silence"} size="lg" closeButtonProps={{ "aria-label": "Close" }}>
      {edited || recreated ? (
        <FromStored key={edited || recreated} id={edited || recreated} isEdit={edited !== ""} close={close} />
      ) : (
        <SilenceForm draftKey={`new silence ${matchers}`} initial={newDraft({ matchers, comment, author })} close={close} />
      )}
    </Modal>
  );
}

function FromStored({ id, isEdit, close }: { id: string; isEdit: boolean; close: () => void }) {
  const { base } = useSession();
  const author = useAuthor();
  const stored = useQuery({
    queryKey: ["silence", base, id],
    queryFn: ({ signal }) => readSilence(base, id, signal),
    refetchInterval: isEdit && REFRESH_MS,
    gcTime: 0,
  });
  return (
    <Loaded query={stored}>
      {(silence) => {
        const draft = draftOf(silence);
        if (isEdit)
          return <SilenceForm draftKey={`silence ${id}`} initial={draft} onConflict={() => void stored.refetch()} close={close} />;
        const { matchers, comment, annotations } = draft;
        return (
          <SilenceForm draftKey={`recreated silence ${id}`} initial={newDraft({ matchers, comment, annotations, author })} close={close} />
        );
      }}
    </Loaded>
  );
}
