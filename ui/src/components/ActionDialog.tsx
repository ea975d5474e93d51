import { Button, Group, Modal, Stack } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { useChange } from "../api/hooks";
import { Form } from "./Form";
import { Failure } from "./Loaded";

/** Returns the value of a named field of the dialog. */
export type Fields = (name: string) => string;

interface Props {
  label: string;
  title: string;
  action: (field: Fields) => Promise<unknown>;
  confirm?: string;
  isDangerous?: boolean;
  isPrimary?: boolean;
  startsOpen?: boolean;
  onClose?: () => void;
  children: ReactNode;
}

/** A button that asks for confirmation and input before it runs an action. */
export function ActionDialog({ label, title, isPrimary, startsOpen = false, onClose, ...props }: Props) {
  const [isOpen, setOpen] = useState(startsOpen);
  const close = () => {
    setOpen(false);
    onClose?.();
  };
  return (
    <>
      <Button
        size={isPrimary ? "xs" : "compact-xs"}
        variant={isPrimary ? "filled" : "subtle"}
        color={props.isDangerous ? "red" : undefined}
        onClick={() => setOpen(true)}
      >
        {label}
      </Button>
      <Modal opened={isOpen} onClose={close} title={title} size="lg" closeButtonProps={{ "aria-label": "Close" }}>
        <Body confirm={label} {...props} close={close} />
      </Modal>
    </>
  );
}

function Body({ action, confirm, isDangerous, children, close }: Omit<Props, "label" | "title"> & { close: () => void }) {
  const [content, setContent] = useState<HTMLDivElement | null>(null);
  const change = useChange(() => {
    const values = new FormData(content?.closest("form") ?? undefined);
    return action((name) => String(values.get(name) ?? "").trim());
  }, close);
  return (
    <Form onSubmit={() => change.mutate()}>
      <Stack ref={setContent} gap="sm" fz="sm">
        {children}
        <Failure error={change.error} />
        <Group justify="end">
          <Button variant="default" onClick={close}>
            Back
          </Button>
          <Button type="submit" color={isDangerous ? "red" : undefined} loading={change.isPending}>
            {confirm}
          </Button>
        </Group>
      </Stack>
    </Form>
  );
}
