import { Textarea, type TextareaProps } from "@mantine/core";

/** A text area for YAML, JSON and templates. */
export function CodeInput({ onChange, ...props }: Omit<TextareaProps, "onChange"> & { value: string; onChange: (text: string) => void }) {
  return (
    <Textarea
      classNames={{ input: "mono" }}
      rows={14}
      resize="vertical"
      spellCheck={false}
      {...props}
      onChange={(event) => onChange(event.target.value)}
    />
  );
}
