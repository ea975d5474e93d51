import { TextInput } from "@mantine/core";
import { lazy, useState } from "react";
import { dashboardRoute, useDashboards } from "../../api/dashboards";
import { useData } from "../../api/hooks";
import { useSession } from "../../app/session";
import { Link } from "../../components/Link";
import { Empty, Loaded } from "../../components/Loaded";
import { Section } from "../../components/Section";
import { pageHref, useParam } from "../../lib/url";
import { PageList } from "../query/PageList";
import { Dashboards } from "./Dashboards";

const Viewer = lazy(() => import("../../dashboard/Viewer"));

function ByName({ name }: { name: string }) {
  const stored = useData<{ dashboard: unknown }>(dashboardRoute(useSession().base, name), { refreshMs: false });
  return <Loaded query={stored}>{({ dashboard }) => <Viewer key={name} name={name} json={dashboard} />}</Loaded>;
}

/** Dashboards link to each other by UID. */
function ByUid({ uid }: { uid: string }) {
  return (
    <Loaded query={useDashboards()}>
      {({ dashboards }) => {
        const found = dashboards.find((one) => one.uid === uid);
        return found ? <ByName name={found.name} /> : <Empty>This workspace has no dashboard with the UID {uid}.</Empty>;
      }}
    </Loaded>
  );
}

export default function DashboardsPage() {
  const { workspace, workspaces } = useSession();
  const [name, uid] = [useParam("name"), useParam("uid")];
  const [search, setSearch] = useState("");
  if (name) return <ByName name={name} />;
  if (uid) return <ByUid uid={uid} />;
  return (
    <>
      <TextInput aria-label="Search" placeholder="Search" maw={360} value={search} onChange={(event) => setSearch(event.target.value)} />
      <Dashboards search={search} />
      <Section title="Saved pages">
        <PageList search={search} />
      </Section>
      {workspace !== "system" && workspaces.some(({ id }) => id === "system") && (
        <Link href={pageHref("dashboards", { workspace: "system" })}>Flotilla's own dashboards are in the workspace system</Link>
      )}
    </>
  );
}
