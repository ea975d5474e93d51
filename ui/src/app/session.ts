import { createContext, useContext } from "react";
import { path } from "../api/client";
import { sorted } from "../lib/sort";

export interface Caller {
  principal: string | null;
  actions: string[];
  /** Those of `actions` that are allowed for some series only. */
  restrictedActions: string[];
  knownActions: string[];
  workspaces: { id: string; alias: string | null }[];
  /** Whether `flotilla prometheus` refuses the changes that no flag allows. */
  refusesChanges: boolean;
  isTrial: boolean;
  /** Which Alertmanagers notify for the workspace. */
  alertDelivery: "built-in" | "external" | "both" | null;
  externalAlertmanagers: string[];
}

/** A silence has no effect on external Alertmanagers. */
const isOfUse = (caller: Caller, action: string) => action !== "aps:PutAlertManagerSilences" || caller.alertDelivery !== "external";

export function sessionOf(caller: Caller, workspace: string) {
  return {
    ...caller,
    workspace,
    workspaces: sorted(caller.workspaces, ({ id, alias }) => alias || id),
    /** The route prefix of the workspace. */
    base: path`workspaces/${workspace}`,
    may: (action: string) => caller.actions.includes(action) && isOfUse(caller, action),
    mayForAllSeries: (action: string) => caller.actions.includes(action) && !caller.restrictedActions.includes(action),
  };
}

export type Session = ReturnType<typeof sessionOf>;

export const SessionContext = createContext<Session | null>(null);

export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error("useSession needs a SessionContext");
  return session;
}
