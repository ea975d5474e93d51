import { parse, stringify } from "yaml";

/** An Alertmanager definition: the text of `alertmanager.yml`, and its template files. */
export interface Definition {
  config: string;
  templates: { name: string; text: string }[];
}

/** A stored text that is no definition, which only an old version can have accepted, is shown whole as the configuration. */
export function parseDefinition(text: string): Definition {
  try {
    const document = parse(text, { schema: "failsafe", uniqueKeys: false, merge: true, logLevel: "error" }) as Record<string, unknown>;
    const { alertmanager_config: config, template_files: files } = document;
    const templates = Object.entries(typeof files === "object" ? (files ?? {}) : {}).map(([name, text]) => ({ name, text: String(text) }));
    return typeof config === "string" ? { config, templates } : { config: text, templates: [] };
  } catch {
    return { config: text, templates: [] };
  }
}

export function printDefinition({ config, templates }: Definition): string {
  const files = new Map(templates.map(({ name, text }) => [name, text]));
  return stringify({ template_files: files, alertmanager_config: config }, { blockQuote: "literal", lineWidth: 0 });
}
