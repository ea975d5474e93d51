/// <reference types="vite/client" />
import { Code, Text } from "@mantine/core";
import runbooks from "../../../../docs/operate/runbooks.md?raw";
import { Link } from "../../components/Link";
import { Section } from "../../components/Section";
import { pageHref, useParam } from "../../lib/url";

const SECTIONS = runbooks
  .split("\n## ")
  .slice(1)
  .map((section) => {
    const [title = "", ...paragraphs] = section.trim().split("\n\n");
    return { title, paragraphs, anchor: title.toLowerCase().replaceAll(" ", "-") };
  });

/** The UI has only this page of the manual, so a link to another page names its file. */
function Reference({ label, target }: { label: string; target: string }) {
  const text = label.replaceAll("`", "");
  if (target.startsWith("#")) return <Link href={pageHref("runbooks", { section: target.slice(1) })}>{text}</Link>;
  return (
    <>
      {text}{" "}
      <Text span inherit c="dimmed">
        ({new URL(target, "file:///docs/operate/").pathname.slice(1)})
      </Text>
    </>
  );
}

/** Renders the Markdown that the runbooks use: code spans and links. */
function Paragraph({ text }: { text: string }) {
  const parts = text.split(/(\[[^\]]+\]\([^)]+\)|`[^`]+`)/).map((part, index) => {
    const [, label, target] = /^\[([^\]]+)\]\(([^)]+)\)$/.exec(part) ?? [];
    if (label && target) return <Reference key={index} label={label} target={target} />;
    return part.startsWith("`") ? <Code key={index}>{part.slice(1, -1)}</Code> : part;
  });
  return (
    <Text size="sm" maw={800} style={{ whiteSpace: /^(- |\| |1\. )/.test(text) ? "pre-line" : undefined }}>
      {parts}
    </Text>
  );
}

export default function RunbooksPage() {
  const anchor = useParam("section");
  const named = SECTIONS.filter((section) => section.anchor === anchor);
  return (
    <>
      {(named.length > 0 ? named : SECTIONS).map(({ title, paragraphs }) => (
        <Section key={title} title={title}>
          {paragraphs.map((text) => (
            <Paragraph key={text} text={text} />
          ))}
        </Section>
      ))}
      {named.length > 0 && <Link href={pageHref("runbooks")}>All runbooks</Link>}
    </>
  );
}
