import { Badge, Button, Checkbox, Group, Modal, NativeSelect, Stack, Text, TextInput, Title } from "@mantine/core";
import { useDisclosure } from "@mantine/hooks";
import { useState } from "react";
import { ApiError } from "../../api/client";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog, type Fields } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Loaded } from "../../components/Loaded";
import { formatDuration, formatTime, plural } from "../../lib/format";
import { pageHref } from "../../lib/url";
import { refreshSeconds, type Page } from "./panels";
import { normalized, usePageChanges } from "./savedPages";

const INTERVALS = ["5s", "15s", "30s", "1m", "5m"];

interface Props {
  /** Undefined while a saved page is not loaded. */
  page?: Page;
  /** The saved page that this one was opened from, and its version at that time. */
  name: string;
  etag: string;
  isEdited: boolean;
  onChange: (page: Page) => void;
}

export function PageBar({ page, name, etag, isEdited, onChange }: Props) {
  const { may, restrictedActions, workspace } = useSession();
  const { remove } = usePageChanges();
  const seconds = page && refreshSeconds(page);
  const interval = seconds ? formatDuration(seconds) : "off";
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
      {page && (
        <NativeSelect
          size="xs"
          aria-label="Refresh"
          data={[...new Set(["off", ...INTERVALS, interval])].map((value) => ({ value, label: `Refresh: ${value}` }))}
          value={interval}
          onChange={({ target }) => onChange({ ...page, refresh: target.value === "off" ? "" : target.value })}
        />
      )}
      {!restrictedActions?.includes("aps:QueryMetrics") && <OpenDialog />}
      {page && may("aps:PutRulerConfig") && normalized(page).panels.length > 0 && <SaveDialog page={page} name={name} etag={etag} />}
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

function SaveDialog({ page, name, etag }: { page: Page; name: string; etag: string }) {
  const { save } = usePageChanges();
  const [conflict, setConflict] = useState<string>();
  const action = async (field: Fields) => {
    const target = field("name");
    const isUpdate = target === name && etag !== "";
    const precondition: Record<string, string> = isUpdate ? { "If-Match": etag } : { "If-None-Match": "*" };
    try {
      await save(target, page, target === conflict && field("overwrite") ? {} : precondition);
    } catch (error) {
      if (!(error instanceof ApiError && error.status === 412)) throw error;
      setConflict(target);
      const cause = isUpdate ? "Someone has changed or deleted this page since you opened it." : "A page with this name exists.";
      throw new Error(`${cause} Choose another name, or overwrite it.`);
    }
  };
  const queries = normalized(page).panels.flatMap(({ expr }) => expr);
  return (
    <ActionDialog isPrimary label="Save page" title="Save this page" confirm="Save" action={action} onClose={() => setConflict(undefined)}>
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
      {conflict !== undefined && <Checkbox key={conflict} name="overwrite" label={`Overwrite ${conflict}`} />}
    </ActionDialog>
  );
}

function OpenDialog() {
  const [isOpen, { open, close }] = useDisclosure();
  return (
    <>
      <Button size="xs" variant="default" onClick={open}>
        Saved pages
      </Button>
      <Modal opened={isOpen} onClose={close} title="Saved pages" size="lg" closeButtonProps={{ "aria-label": "Close" }}>
        <PageList onOpen={close} />
      </Modal>
    </>
  );
}

function PageList({ onOpen }: { onOpen: () => void }) {
  const { base, workspace } = useSession();
  const [search, setSearch] = useState("");
  const pages = useData<{ name: string; modified: string }[]>(`${base}/pages`);
  return (
    <Stack gap="xs">
      <TextInput data-autofocus label="Search" value={search} onChange={(event) => setSearch(event.target.value)} />
      <Loaded query={pages}>
        {(all) => (
          <DataTable
            rows={all.filter(({ name }) => name.toLowerCase().includes(search.toLowerCase()))}
            sort="name"
            empty={all.length > 0 ? "No page matches." : "This workspace has no saved pages."}
            columns={[
              {
                title: "Name",
                sortBy: ({ name }) => name,
                cell: ({ name }) => (
                  <span style={{ overflowWrap: "anywhere" }} onClick={onOpen}>
                    <Link href={pageHref("query", { workspace, page: name })}>{name}</Link>
                  </span>
                ),
              },
              {
                title: "Saved",
                isNumeric: true,
                sortBy: ({ modified }) => Date.parse(modified),
                cell: ({ modified }) => formatTime(modified),
              },
            ]}
          />
        )}
      </Loaded>
    </Stack>
  );
}
