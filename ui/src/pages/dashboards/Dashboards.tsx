import { Alert, Badge, Button, FileButton, Group, Text } from "@mantine/core";
import { useRef } from "react";
import { fetchData, send } from "../../api/client";
import { dashboardHref, dashboardRoute, useDashboards, type Summary } from "../../api/dashboards";
import { useChange } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Link } from "../../components/Link";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatCount, formatTime, plural } from "../../lib/format";

const FILE_MIB_MAX = 3;
const ORIGINS = { upload: "Uploaded", file: "File", configMap: "ConfigMap", builtIn: "Built in" };

interface Outcome {
  color: string;
  text: string;
  unsupportedPanels?: UnsupportedPanel[];
}

interface UnsupportedPanel {
  title: string;
  needs: string;
}

interface UploadResult {
  selectors: number;
  unparsed: unknown[];
  unsupportedPanels: UnsupportedPanel[];
}

async function upload(base: string, file: File): Promise<Outcome> {
  try {
    // A browser reports no response if the node refuses a body that is still being sent.
    if (file.size > FILE_MIB_MAX << 20) throw new Error(`it is larger than ${FILE_MIB_MAX} MiB`);
    const route = dashboardRoute(base, file.name.replace(/(?<=.)\.json$/i, ""));
    const { selectors, unparsed, unsupportedPanels } = await fetchData<UploadResult>(route, { method: "PUT", file });
    const problems = unparsed.length > 0 ? `, ${plural(unparsed.length, "unparsed expression")}` : "";
    return {
      unsupportedPanels,
      color: problems || unsupportedPanels.length > 0 ? "orange" : "green",
      text: `${file.name}: ${plural(selectors, "selector")}${problems}`,
    };
  } catch (error) {
    return { color: "red", text: `${file.name} was not uploaded: ${(error as Error).message}` };
  }
}

function TitleCell({ name, title, tags, viewable }: Summary) {
  return (
    <Group gap="0 6px" style={{ overflowWrap: "anywhere" }}>
      {viewable ? <Link href={dashboardHref(name)}>{title}</Link> : title}
      {!viewable && (
        <Text span inherit c="dimmed">
          Only its selectors are stored. Upload it again to view it.
        </Text>
      )}
      {tags.map((tag, index) => (
        <Badge key={index} size="sm" color="gray">
          {tag}
        </Badge>
      ))}
    </Group>
  );
}

export function Dashboards({ search = "" }: { search?: string }) {
  const { base, may } = useSession();
  const resetInput = useRef<() => void>(null);
  const dashboards = useDashboards();
  const uploads = useChange(async (files: File[]) => {
    const outcomes = [];
    for (const file of files) outcomes.push(await upload(base, file));
    resetInput.current?.();
    return outcomes;
  });
  const mayChange = may("aps:PutDashboard");
  return (
    <Section
      title="Grafana dashboards"
      note="Export a dashboard from Grafana as JSON to view it here. The cost report counts its metrics as used. A file replaces the dashboard of the same name."
      actions={
        mayChange && (
          <FileButton multiple accept=".json,application/json" resetRef={resetInput} onChange={(files) => uploads.run(files)}>
            {(props) => (
              <Button {...props} size="xs" loading={uploads.isPending}>
                Upload JSON files
              </Button>
            )}
          </FileButton>
        )
      }
    >
      {uploads.data?.map(({ color, text, unsupportedPanels = [] }, index) => (
        <Alert key={index} color={color} py={6} style={{ overflowWrap: "anywhere" }}>
          {text}
          {unsupportedPanels.length > 0 && (
            <>
              . {plural(unsupportedPanels.length, "panel")} cannot be shown:
              <ul style={{ margin: 0, maxHeight: 200, overflow: "auto" }}>
                {unsupportedPanels.map(({ title, needs }, number) => (
                  <li key={number}>
                    {title || "A panel without a title"} needs {needs}.
                  </li>
                ))}
              </ul>
            </>
          )}
        </Alert>
      ))}
      {dashboards.data?.problems.map(({ subject, message }, index) => (
        <Alert key={index} color="orange" py={6} style={{ overflowWrap: "anywhere" }}>
          {subject}: {message}
        </Alert>
      ))}
      <Loaded query={dashboards}>
        {({ dashboards: all }) => (
          <DataTable
            rows={all.filter(({ name, title, tags }) => [name, title, ...tags].join(" ").toLowerCase().includes(search.toLowerCase()))}
            sort="title"
            minWidth={640}
            rowKey={({ name }) => name}
            empty={all.length > 0 ? "No dashboard matches." : "No dashboard has been uploaded."}
            columns={[
              { title: "Title", sortBy: ({ title }) => title, cell: TitleCell },
              { title: "Name", cell: ({ name }) => <span className="mono">{name}</span> },
              { title: "Selectors", isNumeric: true, cell: ({ selectors }) => formatCount(selectors) },
              {
                title: "Origin",
                cell: ({ origin, modifiedMs }) =>
                  `${ORIGINS[origin.kind]} ${origin.kind === "upload" ? formatTime(modifiedMs) : origin.location}`,
              },
              mayChange && {
                title: "",
                isNumeric: true,
                cell: ({ name, readOnly }) =>
                  !readOnly && (
                    <ActionDialog
                      label="Delete"
                      title="Delete this dashboard?"
                      isDangerous
                      action={() => send(dashboardRoute(base, name), { method: "DELETE" }).then(uploads.reset)}
                    >
                      <span>
                        Metrics that only <span className="mono">{name}</span> reads can then count as unused. Grafana is not affected.
                      </span>
                    </ActionDialog>
                  ),
              },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
