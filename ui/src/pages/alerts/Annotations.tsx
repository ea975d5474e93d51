import { Text } from "@mantine/core";
import { Fragment } from "react";
import { TextOrLink } from "../../components/Link";
import type { Labels } from "../../lib/format";

const ADDRESS = /(\bhttps?:\/\/[^\s<>"`]+)/i;
const OPENERS: Record<string, string> = { ")": "(", "]": "[", "}": "{" };

/** Returns the length of an address without the punctuation of the sentence around it. */
function addressLength(text: string): number {
  const closers = Object.entries(OPENERS).map(
    ([closer, opener]) => [closer, text.split(closer).length - text.split(opener).length] as const,
  );
  const unmatched = new Map(closers);
  for (let end = text.length; ; end--) {
    const last = text.charAt(end - 1);
    const surplus = unmatched.get(last) ?? 0;
    if (surplus > 0) unmatched.set(last, surplus - 1);
    else if (!/[.,;:!?'*]/.test(last)) return end;
  }
}

/** Untrusted text with its line breaks. Only HTTP addresses become links. */
export function LinkedText({ text }: { text: string }) {
  return (
    <span className="user-text">
      {text.split(ADDRESS).map((part, index) => {
        if (index % 2 === 0) return part;
        const length = addressLength(part);
        return (
          <Fragment key={index}>
            <TextOrLink text={part.slice(0, length)} />
            {part.slice(length)}
          </Fragment>
        );
      })}
    </span>
  );
}

/** The summary is first. */
export function Annotations({ annotations }: { annotations: Labels }) {
  const entries = Object.entries(annotations).sort(([a], [b]) => Number(b === "summary") - Number(a === "summary"));
  return entries.map(([name, text]) => (
    <div key={name} className="annotation user-text">
      <Text span inherit c="dimmed">
        {name}:
      </Text>{" "}
      <LinkedText text={text} />
    </div>
  ));
}
