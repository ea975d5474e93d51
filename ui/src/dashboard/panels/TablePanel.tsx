import { NativeSelect } from "@mantine/core";
import { useState, type CSSProperties } from "react";
import { DataTable, sortingBy } from "../../components/DataTable";
import { display, withFieldVariables, type StyledField, type StyledFrame } from "../display";
import { rowsOf } from "../frames";
import { withValues, type Scope } from "../interpolate";
import { SafeLink, urlOf } from "../RichText";
import { NoData, type Content } from "./content";

function TableCell({ frame, field, row, scope }: { frame: StyledFrame; field: StyledField; row: number; scope: Scope }) {
  const { custom, links } = field.config;
  const cell = field.values[row] ?? null;
  const { text, color, fraction } = display(field, cell);
  const kind = custom?.cellOptions?.type ?? custom?.displayMode ?? "";
  const linkScope = () => {
    const cells = frame.fields.flatMap(({ name, original = name, values }, index) =>
      [`.${original}`, `.${name}`, `["${name}"]`, `[${index}]`].map((key) => [`__data.fields${key}`, values[row] ?? ""] as const),
    );
    return withValues(withFieldVariables(scope, field), { ...Object.fromEntries(cells), "__value.raw": cell ?? "", "__value.text": text });
  };
  return (
    <div
      className="cell"
      data-color={color && kind.replace("color-", "").replace("text", "value")}
      style={{ "--color": color, "--fraction": fraction } as CSSProperties}
    >
      {/gauge|basic/.test(kind) && cell !== null && <span className="bar" />}
      <span className="reading">{links?.[0] ? <SafeLink url={urlOf(links[0], linkScope())}>{text}</SafeLink> : text}</span>
    </div>
  );
}

/** Shows one frame at a time. Transformations combine frames. */
export function TablePanel({ panel, frames, scope }: Content) {
  const [chosen, choose] = useState(0);
  const frame = frames[chosen] ?? frames[0];
  if (!frame) return <NoData text={panel.fieldConfig?.defaults?.noValue} />;
  const [sort] = panel.options?.sortBy ?? [];
  const columns = frame.fields
    .filter(({ config: { custom } }) => !custom?.hidden && !custom?.["hideFrom.viz"] && !custom?.hideFrom?.viz)
    .map((field) => ({
      title: field.name,
      isNumeric: field.type === "number",
      sortBy: (row: number) => field.values[row] ?? undefined,
      cell: (row: number) => <TableCell frame={frame} field={field} row={row} scope={scope} />,
    }));
  return (
    <>
      <div className="tile-table">
        <DataTable rows={rowsOf(frame)} columns={columns} empty="No data" sort={sortingBy(sort?.displayName, sort?.desc)} />
      </div>
      {frames.length > 1 && (
        <NativeSelect
          size="xs"
          aria-label="Result"
          value={frames.indexOf(frame)}
          onChange={({ target }) => choose(Number(target.value))}
          data={frames.map(({ fields }, index) => ({
            value: String(index),
            label: `${index + 1} of ${frames.length}: ${fields.at(-1)?.name}`,
          }))}
        />
      )}
    </>
  );
}
