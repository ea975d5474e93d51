import { Alert } from "@mantine/core";
import { useSession } from "../../app/session";
import { PageTabs, type Tab } from "../../components/PageTabs";
import { AuditLog } from "./AuditLog";
import { Check } from "./Check";
import { Credentials } from "./Credentials";
import { Identities } from "./Identities";
import { Policies } from "./Policies";

const action = "flotilla:ReadIdentities";
const TABS: Tab[] = [
  { id: "identities", title: "Users and roles", action, Content: Identities },
  { id: "credentials", title: "Tokens and keys", action, Content: Credentials },
  { id: "policies", title: "Policies", action, Content: Policies },
  { id: "check", title: "Check access", action, Content: Check },
  { id: "audit", title: "Audit log", action: "flotilla:ListAuditRecords", Content: AuditLog },
];

export default function AccessPage() {
  const { principal, refusesChanges } = useSession();
  return (
    <>
      {!principal && (
        <Alert color="orange">
          Access control is off, so everyone may {refusesChanges ? "read, and only flags allow changes" : "do everything"}. Start the nodes
          with a root key to turn it on.
        </Alert>
      )}
      <PageTabs tabs={TABS} />
    </>
  );
}
