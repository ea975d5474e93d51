import { Badge } from "@mantine/core";
import { path, send } from "../../api/client";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { ActionDialog } from "../../components/ActionDialog";
import { DataTable } from "../../components/DataTable";
import { Chips } from "../../components/LabelList";
import { Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { formatTime } from "../../lib/format";
import { setParams, useParam } from "../../lib/url";
import { formatMatcher } from "./matchers";
import { NewSilence } from "./NewSilence";
import { REFRESH_MS, stateColor, type Matcher } from "./types";

interface Silence {
  id: string;
  matchers: Matcher[];
  endsAt: string;
  createdBy: string;
  comment: string;
  status: { state: string };
}

export function Silences() {
  const { base, may } = useSession();
  const silences = useJson<Silence[]>(`${base}/alertmanager/api/v2/silences`, { refreshMs: REFRESH_MS });
  const expire = ({ id, matchers, status }: Silence) =>
    status.state !== "expired" && (
      <ActionDialog
        label="Expire"
        title="Expire this silence?"
        isDangerous
        action={() => send(base + path`/alertmanager/api/v2/silence/${id}`, { method: "DELETE" })}
      >
        Notifications for the matching alerts resume.
        <Chips texts={matchers.map(formatMatcher)} />
      </ActionDialog>
    );
  // A link in a notification opens the form through these parameters.
  const [isLinked, filter, comment] = [useParam("new") !== "", useParam("filter"), useParam("comment")];
  const forget = () => setParams({ new: "", filter: "", comment: "" }, true);
  const create = <NewSilence label="New silence" isPrimary matchers={filter} comment={comment} startsOpen={isLinked} onClose={forget} />;
  return (
    <Section title="Silences" actions={create}>
      <Loaded query={silences}>
        {(rows) => (
          <DataTable
            rows={rows}
            rowKey={({ id }) => id}
            minWidth={720}
            empty="There are no silences."
            columns={[
              { title: "State", cell: ({ status }) => <Badge color={stateColor(status.state)}>{status.state}</Badge> },
              { title: "Matchers", cell: ({ matchers }) => <Chips texts={matchers.map(formatMatcher)} /> },
              { title: "Ends", cell: ({ endsAt }) => formatTime(endsAt) },
              { title: "Author", cell: ({ createdBy }) => createdBy },
              { title: "Comment", cell: ({ comment }) => comment },
              may("aps:DeleteAlertManagerSilence") && { title: "", isNumeric: true, cell: expire },
            ]}
          />
        )}
      </Loaded>
    </Section>
  );
}
