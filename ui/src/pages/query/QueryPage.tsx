import { Button, Group } from "@mantine/core";
import { lazy } from "react";
import { Loaded } from "../../components/Loaded";
import { useTyped } from "../../lib/draft";
import { setParams, useParams } from "../../lib/url";
import { PageBar } from "./PageBar";
import { EMPTY_PANEL, isPanelParam, pageChanges, PANELS_MAX, readPage, refreshSeconds, type Page, type Panel } from "./panels";
import { QueryPanel } from "./QueryPanel";
import { useSavedPage } from "./savedPages";

const SavedGrid = lazy(() => import("./SavedGrid"));

const queriesOf = (panels: Panel[]) => panels.map(({ expr }) => expr);

/**
 * The address has either the panels or only the name of a saved page. The first change of a saved page copies it into the address, with
 * its entity tag, so that saving detects a concurrent change even after a reload. Every other change also runs what has been typed.
 */
export default function QueryPage() {
  const params = useParams();
  const name = params.get("page") ?? "";
  const isEdited = !name || params.has("etag") || [...params.keys()].some(isPanelParam);
  const isGrid = !isEdited && !params.has("edit");
  const saved = useSavedPage(name, !isEdited);
  const shown = isEdited ? readPage(params) : saved.data?.page;
  const etag = (isEdited ? params.get("etag") : saved.data?.etag) ?? "";
  const [typed, setTyped, discardTyped] = useTyped("queries", queriesOf(shown?.panels ?? []));
  const page =
    shown && isEdited ? { ...shown, panels: shown.panels.map((panel, index) => ({ ...panel, expr: typed[index] ?? [] })) } : shown;
  const write = (changed: Page) => {
    setParams({ ...pageChanges(changed), etag });
    discardTyped();
  };
  const type = (panels: Panel[]) => {
    if (shown && !isEdited) write(shown);
    setTyped(queriesOf(panels));
  };
  return (
    <>
      <PageBar page={page} name={name} etag={etag} isEdited={isEdited} isGrid={isGrid} onChange={write} />
      {!isEdited && <Loaded query={saved}>{() => null}</Loaded>}
      {page && isGrid && <SavedGrid key={`${name} ${etag}`} page={page} />}
      {page && shown && !isGrid && <Panels page={page} shown={shown} onType={type} onChange={(panels) => write({ ...page, panels })} />}
    </>
  );
}

interface PanelsProps {
  /** The page with what has been typed, and the one whose results are shown. */
  page: Page;
  shown: Page;
  onType: (panels: Panel[]) => void;
  onChange: (panels: Panel[]) => void;
}

function Panels({ page, shown, onType, onChange }: PanelsProps) {
  const { panels } = page;
  return (
    <>
      {panels.map((panel, index) => (
        <QueryPanel
          key={index}
          panel={panel}
          shown={shown.panels[index] ?? panel}
          refreshSeconds={refreshSeconds(page)}
          onType={(expr) => onType(panels.with(index, { ...panel, expr }))}
          onChange={(changes) => onChange(panels.with(index, { ...panel, ...changes }))}
          onRemove={panels.length > 1 ? () => onChange(panels.toSpliced(index, 1)) : undefined}
        />
      ))}
      <Group>
        <Button variant="default" disabled={panels.length >= PANELS_MAX} onClick={() => onChange([...panels, EMPTY_PANEL])}>
          Add panel
        </Button>
      </Group>
    </>
  );
}
