import { Alert, Group, Stack, Tabs, Title, UnstyledButton } from "@mantine/core";
import { useMemo, type ReactNode } from "react";
import { Empty } from "../components/Loaded";
import { setParams, useParam } from "../lib/url";
import type { Scope } from "./interpolate";
import { arrange, REPEATS_MAX, TILES_MAX, type PlacedRow } from "./layout";
import { PanelTile } from "./PanelTile";
import type { Row } from "./schema";
import { Grid } from "./Tile";
import type { View } from "./useView";

interface RowsProps {
  rows: Row[];
  view: View;
  scope: Scope;
  /** Renders the input of a variable. */
  inputOf: (name: string) => ReactNode;
}

/** The rows and tabs of a dashboard. The parameter `rows` holds their state. */
export function Rows({ rows, view, scope, inputOf }: RowsProps) {
  const param = useParam("rows");
  const toggled = useMemo(() => param.split("-").filter(Boolean), [param]);
  const arranged = useMemo(() => arrange(rows, scope, toggled), [rows, scope, toggled]);
  const change = (removed: PlacedRow[], added: string[]) =>
    setParams({ rows: [...toggled.filter((other) => !removed.some(({ id }) => id === other)), ...added].join("-") }, true);

  const contentOf = ({ row: { variableNames = [] }, tiles, children }: PlacedRow) => (
    <>
      {variableNames.length > 0 && <Group gap="6px 16px">{variableNames.map(inputOf)}</Group>}
      {tiles.length > 0 && (
        <Grid>
          {tiles.map(({ key, ...tile }) => (
            <PanelTile key={key} {...tile} view={view} />
          ))}
        </Grid>
      )}
      {siblingsOf(children)}
    </>
  );

  const rowOf = (placed: PlacedRow) => {
    const { id, title, isOpen } = placed;
    return (
      <Stack key={id} gap={6}>
        {title !== undefined && (
          <Title order={2} lh={1.2}>
            <UnstyledButton fw={600} fz="sm" aria-expanded={isOpen} onClick={() => change([placed], toggled.includes(id) ? [] : [id])}>
              <span aria-hidden>{isOpen ? "▾" : "▸"}</span> {title}
            </UnstyledButton>
          </Title>
        )}
        {isOpen && contentOf(placed)}
      </Stack>
    );
  };

  const siblingsOf = (siblings: PlacedRow[]): ReactNode => {
    const tab = siblings.find(({ row, isOpen }) => row.isTab && isOpen);
    if (!tab) return siblings.map(rowOf);
    return (
      <Tabs value={tab.id} onChange={(id) => id && change(siblings, [id])}>
        <Tabs.List>
          {siblings.map(({ id, title }) => (
            <Tabs.Tab key={id} value={id}>
              {title || "Untitled"}
            </Tabs.Tab>
          ))}
        </Tabs.List>
        <Tabs.Panel key={tab.id} value={tab.id} pt="xs">
          <Stack gap="xs">{contentOf(tab)}</Stack>
        </Tabs.Panel>
      </Tabs>
    );
  };

  return (
    <>
      {arranged.isCut && (
        <Alert color="orange" p="xs">
          Not all panels are shown: the limits are {REPEATS_MAX} repeats and {TILES_MAX} panels. Select fewer values, or close rows.
        </Alert>
      )}
      {arranged.rows.length === 0 && <Empty>This dashboard has no panels.</Empty>}
      {siblingsOf(arranged.rows)}
    </>
  );
}
