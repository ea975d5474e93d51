import { Badge, Stack } from "@mantine/core";
import type { ReactNode } from "react";
import { useEditing, type Editing, type Resource, type Write } from "../api/editing";
import { useDraft } from "../lib/draft";
import { DialogButton, DialogFooter } from "./ActionDialog";
import { EditStatus } from "./EditStatus";
import { Form } from "./Form";
import { Loaded } from "./Loaded";

interface BodyProps<T> {
  resource: Resource<T>;
  write: Write<T>;
  confirm?: string;
  children: (editing: Editing<T>) => ReactNode;
}

/** A button that opens the editor of a resource. Closing the dialog keeps the draft. */
export function EditDialog<T>({ label, title, isPrimary, ...props }: BodyProps<T> & { label: string; title: string; isPrimary?: boolean }) {
  const [draft] = useDraft<unknown>(props.resource.key, null);
  return (
    <>
      {draft !== null && <Badge color="orange">draft</Badge>}
      <DialogButton label={label} title={title} isPrimary={isPrimary}>
        {(close) => <Body {...props} close={close} />}
      </DialogButton>
    </>
  );
}

function Body<T>({ resource, write, confirm = "Save", children, close }: BodyProps<T> & { close: () => void }) {
  return (
    <Loaded query={useEditing(resource)}>
      {(editing) => (
        <Form onSubmit={() => editing.canSave && editing.save(write, close)}>
          <Stack gap="sm" fz="sm">
            {children(editing)}
            <EditStatus editing={editing} />
            <DialogFooter confirm={confirm} isDisabled={!editing.canSave} isPending={editing.isSaving} close={close} />
          </Stack>
        </Form>
      )}
    </Loaded>
  );
}
