import { Container } from "@mantine/core";
import { keepPreviousData, useQuery, useQueryClient } from "@tanstack/react-query";
import { lazy, Suspense, useCallback, useEffect, useState, useSyncExternalStore } from "react";
import { fetchData } from "../api/client";
import { getAuthorization, onCredentialsChange } from "../api/credentials";
import { useJson } from "../api/hooks";
import { Loaded } from "../components/Loaded";
import { setParams, useParam } from "../lib/url";
import { ErrorBoundary } from "./ErrorBoundary";
import { SessionContext, sessionOf, type Caller } from "./session";
import { Shell } from "./Shell";

const SETTINGS = "ui/settings.json";
const SignIn = lazy(() => import("./SignIn"));
const SsoCallback = lazy(() => import("./SsoCallback"));

/** Returns the current credentials. When they change, it drops what was read with the previous ones. */
function useAuthorization(): string | null {
  const client = useQueryClient();
  useEffect(() => {
    let previous = getAuthorization();
    return onCredentialsChange(() => {
      if (previous !== getAuthorization()) client.removeQueries({ predicate: ({ queryKey }) => queryKey[0] !== SETTINGS });
      previous = getAuthorization();
    });
  }, [client]);
  return useSyncExternalStore(onCredentialsChange, getAuthorization);
}

export function App() {
  const settings = useJson<{ accessControl: boolean; singleSignOn: boolean }>(SETTINGS, { refreshMs: false });
  const authorization = useAuthorization();
  const [isCallback, setIsCallback] = useState(location.pathname.endsWith("/callback"));
  const [ssoError, setSsoError] = useState<Error | null>(null);
  const finishCallback = useCallback((error: Error | null) => {
    setSsoError(error);
    setIsCallback(false);
  }, []);
  useEffect(() => onCredentialsChange(() => setSsoError(null)), []);

  if (isCallback) {
    return (
      <ErrorBoundary>
        <Suspense>
          <SsoCallback onDone={finishCallback} />
        </Suspense>
      </ErrorBoundary>
    );
  }
  if (!settings.data) {
    return (
      <Container p="xl">
        <Loaded query={settings}>{() => null}</Loaded>
      </Container>
    );
  }
  if (settings.data.accessControl && !authorization) {
    return (
      <ErrorBoundary>
        <Suspense>
          <SignIn hasSso={settings.data.singleSignOn} ssoError={ssoError} />
        </Suspense>
      </ErrorBoundary>
    );
  }
  return <SignedIn key={authorization} />;
}

function SignedIn() {
  const named = useParam("workspace");
  const workspace = named || "default";
  const caller = useQuery({
    queryKey: ["caller", workspace],
    queryFn: async () => sessionOf(await fetchData<Caller>("access/caller", { params: { workspace } }), workspace),
    placeholderData: keepPreviousData,
    refetchInterval: (query) => (query.state.data ? 15_000 : 3000),
  });
  const ids = caller.data?.workspaces.map(({ id }) => id) ?? [];
  const substitute = named || ids.includes(workspace) ? undefined : ids[0];
  useEffect(() => {
    if (substitute) setParams({ workspace: substitute }, true);
  }, [substitute]);

  if (!caller.data || substitute) {
    return (
      <Container p="xl">
        <Loaded query={caller}>{() => null}</Loaded>
      </Container>
    );
  }
  return (
    <SessionContext value={caller.data}>
      <Shell />
    </SessionContext>
  );
}
