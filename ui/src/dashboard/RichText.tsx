import { Anchor, Typography } from "@mantine/core";
import { marked } from "marked";
import { createElement, Fragment, useMemo, type ComponentType, type ReactNode } from "react";
import { Link } from "../components/Link";
import { isWebUrl, pageHref } from "../lib/url";
import { interpolateText, type Scope } from "./interpolate";
import type { LinkSpec } from "./schema";

const KEPT = new Set(
  "b blockquote code dd del div dl dt em h1 h2 h3 h4 h5 h6 i li ol p pre s small strong sub sup table tbody td th thead tr u ul".split(" "),
);
const DROPPED = new Set(["script", "style", "iframe", "object", "svg", "noscript", "textarea", "select"]);

/** Links to an HTTP address, or to the dashboard that Grafana has at `/d/UID`. Anything else stays text. */
export function SafeLink({ url, children }: { url: string; children: ReactNode }) {
  const [, uid, search] = /^\.?\/?d\/([\w-]+)[^?]*\??(.*)$/s.exec(url) ?? [];
  if (uid) {
    const times = [...new URLSearchParams(location.search), ...new URLSearchParams(search)].filter(([name]) =>
      ["from", "to", "timezone"].includes(name),
    );
    const variables = [...new URLSearchParams(search)].filter(([name]) => name.startsWith("var-"));
    return (
      <Link href={`${pageHref("dashboards", { uid, ...Object.fromEntries(times) })}&${new URLSearchParams(variables)}`}>{children}</Link>
    );
  }
  if (!isWebUrl(url)) return <span>{children}</span>;
  return (
    <Anchor href={url} inherit target="_blank" rel="noopener noreferrer">
      {children}
    </Anchor>
  );
}

export const urlOf = ({ url = "" }: LinkSpec, scope: Scope) =>
  interpolateText(url.replace(/var-(\w+)=\$(?:\1\b|\{\1\})/g, "${$1:queryparam}"), scope, "percentencode");

export function Links({ links = [], scope }: { links?: LinkSpec[]; scope: Scope }) {
  return links.map((link, index) => (
    <div key={index}>
      <SafeLink url={urlOf(link, scope)}>{interpolateText(link.title || link.url || "", scope)}</SafeLink>
    </div>
  ));
}

type LinkComponent = ComponentType<{ url: string; children: ReactNode }>;

/** Builds new elements of harmless kinds from an inert document. No attribute is copied. */
function rebuild(node: Node, key: number, Anchor: LinkComponent): ReactNode {
  if (!(node instanceof Element)) return node instanceof Text ? node.data : null;
  const tag = node.localName;
  if (DROPPED.has(tag)) return null;
  if (tag === "br" || tag === "hr") return createElement(tag, { key });
  if (tag === "img") return node.getAttribute("alt");
  const children = Array.from(node.childNodes, (child, index) => rebuild(child, index, Anchor));
  if (tag === "a")
    return (
      <Anchor key={key} url={node.getAttribute("href") ?? ""}>
        {children}
      </Anchor>
    );
  return createElement(KEPT.has(tag) ? tag : Fragment, { key }, children);
}

/** Browsers log a policy violation for these attributes even in an inert document. Safety does not depend on renaming them. */
const quieted = (html: string) => html.replace(/<[a-z][^<>]*/gi, (tag) => tag.replace(/\s(?=(on\w+|style)=)/gi, " data-"));

/** Shows Markdown or HTML. */
export function RichText({ text, mode = "markdown", link = SafeLink }: { text: string; mode?: string; link?: LinkComponent }) {
  const content = useMemo(() => {
    if (mode !== "markdown" && mode !== "html") return <pre>{text}</pre>;
    return rebuild(
      new DOMParser().parseFromString(quieted(mode === "html" ? text : marked(text, { async: false })), "text/html").body,
      0,
      link,
    );
  }, [text, mode, link]);
  return <Typography fz="sm">{content}</Typography>;
}
