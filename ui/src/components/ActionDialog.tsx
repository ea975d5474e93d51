import { Button, Group, Modal, Stack } from "@mantine/core";
import { useRef, useState, type ReactNode } from "react";
import { newIdempotencyKey } from "../api/client";
import { useChange } from "../api/hooks";
import { useFailureAfterUnmount } from "./FailedAction";
import { Form } from "./Form";
import { Failure } from "./Loaded";

/** Returns the value of a named field of the dialog. */
export type Fields = (name: string) => string;

/** The key stays the same while the fields do, so that a second attempt can be recognized. */
export type Action = (field: Fields, idempotencyKey: string) => Promise<unknown>;

interface ButtonProps {
  label: string;
  title: string;
  isDangerous?: boolean;
  isPrimary?: boolean;
  onOpen?: () => void;
  onClose?: () => void;
}

interface BodyProps {
  action: Action;
  confirm?: string;
  isDangerous?: boolean;
  /** A function gets the error of the last attempt. */
  children: ReactNode | ((error: Error | null) => ReactNode);
}

/** A button that asks for confirmation and input before it runs an action. Both stay as they were when the dialog was opened. */
export function ActionDialog({ action, confirm, children, ...button }: ButtonProps & BodyProps) {
  const setFailure = useFailureAfterUnmount();
  const watched: Action = async (...input) => {
    setFailure();
    try {
      await action(...input);
    } catch (error) {
      setFailure({ title: button.title, message: (error as Error).message });
      throw error;
    }
  };
  return (
    <DialogButton {...button} onClose={() => setFailure()}>
      {(close) => (
        <Body action={watched} confirm={confirm ?? button.label} isDangerous={button.isDangerous} close={close}>
          {children}
        </Body>
      )}
    </DialogButton>
  );
}

/** A button that opens a dialog. The content is mounted only while that is open. */
export function DialogButton(props: ButtonProps & { children: (close: () => void) => ReactNode }) {
  const { label, title, isDangerous, isPrimary, onOpen, onClose, children } = props;
  const [dialog, setDialog] = useState({ isOpen: false, title, openings: 0 });
  const open = () => {
    onOpen?.();
    setDialog({ isOpen: true, title, openings: dialog.openings + 1 });
  };
  const close = () => {
    onClose?.();
    setDialog((current) => ({ ...current, isOpen: false }));
  };
  return (
    <>
      <Button
        size={isPrimary ? "xs" : "compact-xs"}
        variant={isPrimary ? "filled" : "subtle"}
        color={isDangerous ? "red" : undefined}
        onClick={open}
      >
        {label}
      </Button>
      <Modal opened={dialog.isOpen} onClose={close} title={dialog.title} size="lg" closeButtonProps={{ "aria-label": "Close" }}>
        {/* A dialog that is fading out takes no second click. */}
        <div key={dialog.openings} inert={!dialog.isOpen}>
          {children(close)}
        </div>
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

function Body(props: BodyProps & { close: () => void }) {
  const [{ action, confirm, isDangerous, children, close }] = useState(props);
  const keys = useRef(new Map<string, string>());
  const change = useChange((values: FormData) => {
    const input = JSON.stringify([...values]);
    const key = keys.current.get(input) ?? newIdempotencyKey();
    keys.current.set(input, key);
    return action((name) => String(values.get(name) ?? "").trim(), key);
  });
  return (
    <Form onSubmit={(values) => change.run(values, close)}>
      <Stack gap="sm" fz="sm">
        {typeof children === "function" ? children(change.error) : children}
        <Failure error={change.error} />
        <DialogFooter confirm={confirm} isDangerous={isDangerous} isPending={change.isPending} close={close} />
      </Stack>
    </Form>
  );
}
