import { Badge, Button, Checkbox, Group, Modal, Stack, Text, TextInput, Title } from "@mantine/core";
import { useDisclosure } from "@mantine/hooks";
import { useState } from "react";
import { isConflict, preconditionOf } from "../../api/client";
import { useSession } from "../../app/session";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { Link } from "../../components/Link";
import { plural } from "../../lib/format";
import { pageHref, setParams } from "../../lib/url";
import { PageList } from "./PageList";
import type { Page } from "./panels";
import { RefreshSelect } from "./RefreshSelect";
import { normalized, usePageChanges } from "./savedPages";

interface Props {
  /** Undefined while a saved page is not loaded. */
  page?: Page;
  /** The saved page that this one was opened from, and its version at that time. */
  name: string;
  etag: string;
  isEdited: boolean;
  /** Whether the panels are shown without their editors. */
  isGrid: boolean;
  onChange: (page: Page) => void;
}

export function PageBar({ page, name, etag, isEdited, isGrid, onChange }: Props) {
  const { may, restrictedActions, workspace } = useSession();
  const { remove } = usePageChanges();
  return (
    <Group gap="xs">
      <Group gap="xs" mr="auto">
        {name && (
          <Title order={2} style={{ overflowWrap: "anywhere" }}>
            {name}
          </Title>
        )}
        {name && isEdited && (
          <>
            <Badge color="orange">not saved</Badge>
            <Text size="sm">
              <Link href={pageHref("query", { workspace, page: name })}>Discard changes</Link>
            </Text>
          </>
        )}
      </Group>
      {page && !isGrid && <RefreshSelect refresh={page.refresh} onChange={(refresh) => onChange({ ...page, refresh })} />}
      {page && isGrid && (
        <Button size="xs" variant="default" onClick={() => setParams({ edit: "1" })}>
          Edit
        </Button>
      )}
      {!restrictedActions.includes("aps:QueryMetrics") && <OpenDialog />}
      {page && !isGrid && may("aps:PutRulerConfig") && normalized(page).panels.length > 0 && (
        <SaveDialog page={page} name={name} etag={etag} onOpen={() => isEdited && onChange(page)} />
      )}
      {page && name && may("aps:DeleteRulerConfig") && (
        <ActionDialog
          isDangerous
          label="Delete page"
          title="Delete this page?"
          confirm="Delete"
          action={() => remove(name, { page, etag })}
        >
          The page is deleted for everyone in the workspace, and links to it stop working.
        </ActionDialog>
      )}
    </Group>
  );
}

/** The page `target` is not the one that the user has opened. */
class PageConflict extends Error {
  constructor(
    cause: string,
    readonly target: string,
    /** The version that an overwrite replaces. Empty if the page has been deleted. */
    readonly etag: string,
  ) {
    super(`${cause} Choose another name, or overwrite it.`);
  }
}

function SaveDialog({ page, name, etag, onOpen }: { page: Page; name: string; etag: string; onOpen: () => void }) {
  const { save, etagOf } = usePageChanges();
  const action = async (field: Fields) => {
    const target = field("name");
    const isUpdate = target === name && etag !== "";
    try {
      await save(target, page, preconditionOf(field("overwrite") === target ? field("etag") : isUpdate ? etag : null));
    } catch (error) {
      if (!isConflict(error)) throw error;
      const cause = isUpdate ? "Someone has changed or deleted this page since you opened it." : "A page with this name exists.";
      throw new PageConflict(cause, target, await etagOf(target));
    }
  };
  const queries = normalized(page).panels.flatMap(({ expr }) => expr);
  return (
    <ActionDialog isPrimary label="Save page" title="Save this page" confirm="Save" action={action} onOpen={onOpen}>
      {(error) => (
        <>
          <TextInput data-autofocus required name="name" label="Name" defaultValue={name} maxLength={200} />
          <Text size="sm" c="dimmed">
            Everyone who may query the whole workspace can open the page. It has {plural(queries.length, "query", "queries")}:
          </Text>
          <Stack gap={4} mah={200} style={{ overflowY: "auto" }}>
            {queries.map((query, index) => (
              <span key={index} className="mono">
                {query}
              </span>
            ))}
          </Stack>
          {error instanceof PageConflict && (
            <div key={error.target + error.etag}>
              <Checkbox name="overwrite" value={error.target} label={`Overwrite ${error.target}`} />
              <input type="hidden" name="etag" value={error.etag} />
            </div>
          )}
        </>
      )}
    </ActionDialog>
  );
}

function OpenDialog() {
  const [isOpen, { open, close }] = useDisclosure();
  const [search, setSearch] = useState("");
  return (
    <>
      <Button size="xs" variant="default" onClick={open}>
        Saved pages
      </Button>
      <Modal opened={isOpen} onClose={close} title="Saved pages" size="lg" closeButtonProps={{ "aria-label": "Close" }}>
        <TextInput data-autofocus mb="xs" label="Search" value={search} onChange={(event) => setSearch(event.target.value)} />
        <PageList search={search} onOpen={close} />
      </Modal>
    </>
  );
}
