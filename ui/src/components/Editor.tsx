import { autocompletion, closeBrackets } from "@codemirror/autocomplete";
import { defaultKeymap, history, historyKeymap, insertNewlineAndIndent } from "@codemirror/commands";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { EditorView, keymap, placeholder } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { Button, Group } from "@mantine/core";
import { PromQLExtension } from "@prometheus-io/codemirror-promql";
import { useEffect, useRef } from "react";
import { apiRoot, getAuthorization } from "../api/client";
import { useSession, type Session } from "../app/session";
import { styleNonce } from "../lib/nonce";

const color = (name: string) => `light-dark(var(--mantine-color-${name}-9), var(--mantine-color-${name}-3))`;
const highlighting = HighlightStyle.define([
  { tag: tags.string, color: color("green") },
  { tag: tags.number, color: color("orange") },
  { tag: tags.labelName, color: color("pink") },
  { tag: [tags.function(tags.variableName), tags.operatorKeyword, tags.modifier, tags.keyword], color: color("blue") },
  { tag: tags.comment, color: "var(--mantine-color-dimmed)" },
]);

/** Completion and linting. What the principal may not read is completed from an empty list. */
function language({ base, may }: Session) {
  const fetchFn = (url: RequestInfo, init?: RequestInit) => {
    const target = new URL(String(url));
    target.searchParams.set("partial_response", "auto");
    const route = target.pathname;
    const action = route.endsWith("/metadata") ? "aps:GetMetricMetadata" : route.endsWith("/series") ? "aps:GetSeries" : "aps:GetLabels";
    if (!may(action)) return Promise.resolve(Response.json({ status: "success", data: [] }));
    const headers = new Headers(init?.headers);
    const authorization = getAuthorization();
    if (authorization) headers.set("Authorization", authorization);
    return fetch(target, { ...init, headers });
  };
  return new PromQLExtension().setComplete({ remote: { url: apiRoot + base, fetchFn } }).asExtension();
}

export const NOT_RUN = "The result is that of the earlier text. Press Enter to run this one.";

/** A PromQL editor. Enter runs the query, and Shift+Enter adds a line. */
export function Editor({ value, onChange, onRun }: { value: string; onChange: (query: string) => void; onRun: () => void }) {
  const session = useSession();
  const parent = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(null);
  const latest = useRef({ value, onChange, onRun, session });
  useEffect(() => {
    latest.current = { value, onChange, onRun, session };
  });
  useEffect(() => {
    const run = () => {
      latest.current.onRun();
      return true;
    };
    const editor = new EditorView({
      parent: parent.current ?? undefined,
      extensions: [
        EditorView.cspNonce.of(styleNonce),
        EditorView.lineWrapping,
        EditorView.updateListener.of(({ docChanged, state }) => {
          if (docChanged && state.doc.toString() !== latest.current.value) latest.current.onChange(state.doc.toString());
        }),
        EditorView.contentAttributes.of({ "aria-label": "PromQL expression" }),
        placeholder("Enter a PromQL expression"),
        keymap.of([{ key: "Enter", run, shift: insertNewlineAndIndent }, ...defaultKeymap, ...historyKeymap]),
        [history(), autocompletion(), closeBrackets(), bracketMatching(), syntaxHighlighting(highlighting)],
        language(latest.current.session),
      ],
    });
    view.current = editor;
    return () => editor.destroy();
  }, []);
  useEffect(() => {
    const editor = view.current;
    if (editor && editor.state.doc.toString() !== value)
      editor.dispatch({ changes: { from: 0, to: editor.state.doc.length, insert: value } });
  }, [value]);
  return (
    <Group gap="xs" wrap="nowrap" align="start">
      <div ref={parent} style={{ flex: 1, minWidth: 0 }} />
      <Button onClick={onRun}>Run</Button>
    </Group>
  );
}
