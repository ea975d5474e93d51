import { Button, Group, Modal, Stack } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { useChange } from "../api/hooks";
import { Form } from "./Form";
import { Failure } from "./Loaded";

/** Returns the value of a named field of the dialog. */
export type Fields = (name: string) => string;

interface ButtonProps {
  label: string;
  title: string;
  isDangerous?: boolean;
  isPrimary?: boolean;
  startsOpen?: boolean;
  onClose?: () => void;
}

interface BodyProps {
  action: (field: Fields) => Promise<unknown>;
  confirm?: string;
  isDangerous?: boolean;
  children: ReactNode;
}

/** A button that asks for confirmation and input before it runs an action. */
export function ActionDialog({ action, confirm, children, ...button }: ButtonProps & BodyProps) {
  return (
    <DialogButton {...button}>
      {(close) => (
        <Body action={action} confirm={confirm ?? button.label} isDangerous={button.isDangerous} close={close}>
          {children}
        </Body>
      )}
    </DialogButton>
  );
}

/** A button that opens a dialog. The content is mounted only while that is open. */
export function DialogButton(props: ButtonProps & { children: (close: () => void) => ReactNode }) {
  const { label, title, isDangerous, isPrimary, startsOpen = false, onClose, children } = props;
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
        color={isDangerous ? "red" : undefined}
        onClick={() => setOpen(true)}
      >
        {label}
      </Button>
      <Modal opened={isOpen} onClose={close} title={title} size="lg" closeButtonProps={{ "aria-label": "Close" }}>
        {children(close)}
      </Modal>
    </>
  );
}

interface FooterProps {
  confirm?: string;
  isDangerous?: boolean;
  isDisabled?: boolean;
  isPending: boolean;
  close: () => void;
}

export function DialogFooter({ confirm, isDangerous, isDisabled, isPending, close }: FooterProps) {
  return (
    <Group justify="end">
      <Button variant="default" onClick={close}>
        Back
      </Button>
      <Button type="submit" color={isDangerous ? "red" : undefined} disabled={isDisabled} loading={isPending}>
        {confirm}
      </Button>
    </Group>
  );
}

function Body({ action, confirm, isDangerous, children, close }: BodyProps & { close: () => void }) {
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
        <DialogFooter confirm={confirm} isDangerous={isDangerous} isPending={change.isPending} close={close} />
      </Stack>
    </Form>
  );
}
