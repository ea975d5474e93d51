import { TextInput, type TextInputProps } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { formatTime } from "../lib/format";

export function Form({ onSubmit, children }: { onSubmit: (values: FormData) => void; children: ReactNode }) {
  return (
    <form
      onSubmit={(event) => {
        event.preventDefault();
        event.stopPropagation();
        onSubmit(new FormData(event.currentTarget));
      }}
    >
      {children}
    </form>
  );
}

/** A text field that reports its value on Enter and when it loses the focus. */
export function CommitInput({ value, onCommit, ...props }: TextInputProps & { value: string; onCommit: (value: string) => void }) {
  const [draft, setDraft] = useState<string>();
  const commit = () => {
    if (draft !== undefined) onCommit(draft.trim());
    setDraft(undefined);
  };
  return (
    <TextInput
      {...props}
      value={draft ?? value}
      onChange={(event) => setDraft(event.target.value)}
      onBlur={commit}
      onKeyDown={(event) => event.key === "Enter" && commit()}
    />
  );
}

type TimeProps = Omit<TextInputProps, "value" | "onChange"> & { seconds?: number; onChange: (seconds?: number) => void };

/** A field for a local time. It keeps what is typed, and reports only complete times. */
export function TimeInput({ seconds, onChange, ...props }: TimeProps) {
  const [draft, setDraft] = useState<string>();
  return (
    <TextInput
      {...props}
      type="datetime-local"
      step={1}
      max="9999-12-31T23:59:59"
      value={draft ?? (seconds === undefined ? "" : formatTime(seconds * 1000).replace(" ", "T"))}
      onChange={({ target: { value, validity } }) => {
        setDraft(value);
        // While a year is being typed, it is 2, 20 and 202.
        if (Date.parse(value) >= 0) onChange(Date.parse(value) / 1000);
        else if (!value && !validity.badInput) onChange(undefined);
      }}
      onBlur={() => setDraft(undefined)}
    />
  );
}
