/// <reference types="vite/client" />
import { Box, Text } from "@mantine/core";
import type { ReactNode } from "react";
import runbooks from "../../../../docs/operate/runbooks.md?raw";
import { Link } from "../../components/Link";
import { Section } from "../../components/Section";
import { RichText } from "../../dashboard/RichText";
import { pageHref, useParam } from "../../lib/url";

const SECTIONS = runbooks
  .split("\n## ")
  .slice(1)
  .map((section) => {
    const [title = "", ...lines] = section.split("\n");
    return { title, text: lines.join("\n"), anchor: title.toLowerCase().replaceAll(" ", "-") };
  });

/** The UI has only this page of the manual, so a link to another page names its file. */
function Reference({ url, children }: { url: string; children: ReactNode }) {
  if (url.startsWith("#")) return <Link href={pageHref("runbooks", { section: url.slice(1) })}>{children}</Link>;
  return (
    <>
      {children}{" "}
      <Text span inherit c="dimmed">
        ({new URL(url, "file:///docs/operate/").pathname.slice(1)})
      </Text>
    </>
  );
}

export default function RunbooksPage() {
  const anchor = useParam("section");
  const named = SECTIONS.filter((section) => section.anchor === anchor);
  return (
    <>
      {(named.length > 0 ? named : SECTIONS).map(({ title, text }) => (
        <Section key={title} title={title}>
          <Box maw={800} style={{ overflowWrap: "anywhere" }}>
            <RichText text={text} link={Reference} />
          </Box>
        </Section>
      ))}
      {named.length > 0 && <Link href={pageHref("runbooks")}>All runbooks</Link>}
    </>
  );
}
