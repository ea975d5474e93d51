import { Alert, Button, FileButton } from "@mantine/core";
import { useMutation, useQueryClient } from "@tanstack/react-query";
import { useRef } from "react";
import { fetchData, path, send } from "../../api/client";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatCount, formatTime, plural } from "../../lib/format";

interface Dashboard {
  name: string;
  selectors: number;
  modifiedMs: number;
}

interface Outcome {
  color: string;
  text: string;
}

const routeOf = (base: string, name: string) => base + path`/cost/dashboards/${name}`;

async function upload(base: string, file: File): Promise<Outcome> {
  try {
    const json: unknown = JSON.parse(await file.text());
    const route = routeOf(base, file.name.replace(/(?<=.)\.json$/i, ""));
    const { selectors, unparsed } = await fetchData<{ selectors: number; unparsed: unknown[] }>(route, { method: "PUT", json });
    const problems = unparsed.length > 0 ? `, ${plural(unparsed.length, "unparsed expression")}` : "";
    return { color: problems ? "orange" : "green", text: `${file.name}: ${plural(selectors, "selector")}${problems}` };
  } catch (error) {
    return { color: "red", text: `${file.name} was not uploaded: ${(error as Error).message}` };
  }
}

export function Dashboards() {
  const { base, may } = useSession();
  const [client, resetInput] = [useQueryClient(), useRef<() => void>(null)];
  const dashboards = useData<Dashboard[]>(`${base}/cost/dashboards`);
  const uploads = useMutation({
    mutationFn: async (files: File[]) => {
      const outcomes = [];
      for (const file of files) outcomes.push(await upload(base, file));
      return outcomes;
    },
    onSettled: () => {
      resetInput.current?.();
      void client.invalidateQueries();
    },
  });
  const mayChange = may("aps:PutIngestRules");
  return (
    <Section
      title="Grafana dashboards"
      note="The metrics of an uploaded dashboard count as used even while nobody opens it. A file replaces the dashboard of the same name."
      actions={
        mayChange && (
          <FileButton multiple accept=".json,application/json" resetRef={resetInput} onChange={(files) => uploads.mutate(files)}>
            {(props) => (
              <Button {...props} size="xs" loading={uploads.isPending}>
                Upload JSON files
              </Button>
            )}
          </FileButton>
        )
      }
    >
      {uploads.data?.map(({ color, text }, index) => (
        <Alert key={index} color={color} py={6} style={{ overflowWrap: "anywhere" }}>
          {text}
        </Alert>
      ))}
      <Loaded query={dashboards}>
        {(rows) => (
          <DataTable
            rows={rows}
            rowKey={({ name }) => name}
            empty="No dashboard has been uploaded."
            columns={[
              { title: "Name", cell: ({ name }) => <span className="mono">{name}</span> },
              { title: "Selectors", isNumeric: true, cell: ({ selectors }) => formatCount(selectors) },
              { title: "Uploaded", isNumeric: true, cell: ({ modifiedMs }) => formatTime(modifiedMs) },
              mayChange && {
                title: "",
                isNumeric: true,
                cell: ({ name }) => (
                  <ActionDialog
                    label="Delete"
                    title="Delete this dashboard?"
                    isDangerous
                    action={() => send(routeOf(base, name), { method: "DELETE" }).then(uploads.reset)}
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
