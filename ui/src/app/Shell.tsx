import { Alert, AppShell, Burger, Button, Group, NativeSelect, NavLink, Stack, Text, Title, useMantineColorScheme } from "@mantine/core";
import { useDisclosure, useDocumentTitle, useMediaQuery } from "@mantine/hooks";
import { useMutation } from "@tanstack/react-query";
import { Suspense } from "react";
import { sessionExpiry } from "../api/credentials";
import { OutageContext, outageOf, useWorkspaceHealth } from "../api/health";
import { signOut } from "../api/session";
import { Denied } from "../components/Denied";
import { FailedAction } from "../components/FailedAction";
import { Freshness } from "../components/Freshness";
import { ClusterVerdict, HomeVerdict, StaleReadsBanner, WorkspaceVerdict } from "../components/Health";
import { followLink } from "../components/Link";
import { Empty, Loading } from "../components/Loaded";
import { toServerMs } from "../lib/clock";
import { pageHref, setParams, usePage, useParams } from "../lib/url";
import { ErrorBoundary } from "./ErrorBoundary";
import logo from "./logo.svg";
import { PAGES } from "./pages";
import { useSession } from "./session";

const EXPIRY_FORMAT = { weekday: "short", hour: "numeric", minute: "2-digit", timeZoneName: "short" } as const;

export function Shell() {
  const { isTrial, may, mayForAllSeries, workspace, workspaces } = useSession();
  const [isOpen, menu] = useDisclosure();
  const isWide = useMediaQuery("(min-width: 48em)", true);
  const id = usePage();
  const page = PAGES.find((candidate) => candidate.id === id);
  const exists = workspaces.some((candidate) => candidate.id === workspace);
  const options = workspaces.map(({ id, alias }) => ({ value: id, label: alias ? `${alias} (${id.slice(0, 11)})` : id }));
  const health = useWorkspaceHealth();
  let Banner = WorkspaceVerdict;
  if (may("flotilla:ReadCluster") && ["", "cluster"].includes(id))
    Banner = id === "" && exists && may("aps:GetStatus") ? HomeVerdict : ClusterVerdict;
  const params = useParams();
  const hasOwnHeading = id === "dashboards" && Boolean(params.get("name") ?? params.get("uid"));
  const isAllowed = ({ actions, needsAllSeries }: (typeof PAGES)[number]) => actions.some(needsAllSeries ? mayForAllSeries : may);
  useDocumentTitle(`${page?.title ?? "Not found"} · Flotilla`);

  let content = <Empty>There is no such page.</Empty>;
  if (page && !isAllowed(page)) content = <Denied to="use this page" actions={page.actions} />;
  else if (page && !exists && !["workspaces", "cluster", "access", "runbooks"].includes(id))
    content = <Empty>Choose a workspace at the top.</Empty>;
  else if (page) content = <page.Page />;

  return (
    <AppShell header={{ height: 52 }} navbar={{ width: 168, breakpoint: "sm", collapsed: { mobile: !isOpen } }} padding="md">
      <AppShell.Header>
        <Group h="100%" px="md" gap="xs" wrap="nowrap">
          <a className="skip" href="#content">
            Skip to content
          </a>
          <Burger opened={isOpen} onClick={menu.toggle} hiddenFrom="sm" size="sm" aria-label="Menu" />
          <img src={logo} width={24} height={24} alt="" />
          <Text fw={700} size="lg" mr="auto">
            Flotilla
          </Text>
          <Text size="sm" c="dimmed" visibleFrom="xs">
            Workspace
          </Text>
          <NativeSelect
            aria-label="Workspace"
            w={{ base: 170, xs: 240 }}
            data={exists ? options : [{ value: workspace, label: `${workspace} (not available)`, disabled: true }, ...options]}
            value={workspace}
            onChange={(event) => setParams({ workspace: event.target.value })}
          />
        </Group>
      </AppShell.Header>
      <AppShell.Navbar p="xs" inert={!isWide && !isOpen}>
        <AppShell.Section grow onClick={menu.close}>
          {PAGES.filter((link) => !link.isUnlisted && isAllowed(link)).map((link) => (
            <NavLink
              key={link.id}
              href={pageHref(link.id)}
              label={link.title}
              aria-current={link === page ? "page" : undefined}
              onClick={followLink}
            />
          ))}
        </AppShell.Section>
        <Account />
      </AppShell.Navbar>
      <AppShell.Main id="content">
        <Stack>
          {!hasOwnHeading && <Title>{page?.title ?? "Not found"}</Title>}
          <ErrorBoundary key={`${id} ${workspace}`}>
            {isTrial && <Alert role="note">This node is a trial. It scrapes every target a second time, and sends nothing else.</Alert>}
            <Freshness>
              <Banner health={health} />
              <StaleReadsBanner health={health} />
              <OutageContext value={outageOf(health)}>
                <FailedAction>
                  <Suspense fallback={<Loading />}>{content}</Suspense>
                </FailedAction>
              </OutageContext>
            </Freshness>
          </ErrorBoundary>
        </Stack>
      </AppShell.Main>
    </AppShell>
  );
}

function Account() {
  const { principal } = useSession();
  const { colorScheme, setColorScheme } = useMantineColorScheme({ keepTransitions: true });
  const leave = useMutation({ mutationFn: signOut });
  const name = principal?.split(":").at(-1) ?? "Access control is off";
  const [, role, person] = /^assumed-role\/([^/]+)\/(.+)$/.exec(name) ?? [];
  const expiry = sessionExpiry();
  return (
    <Stack gap="xs">
      <NativeSelect
        size="xs"
        label="Theme"
        data={["auto", "light", "dark"]}
        value={colorScheme}
        onChange={(event) => setColorScheme(event.target.value as typeof colorScheme)}
      />
      <Text component="div" size="xs" c="dimmed" title={principal ?? undefined} style={{ overflowWrap: "anywhere" }}>
        <div>{person ?? name}</div>
        {role && <div>Role {role}</div>}
        {principal && (
          <div>{expiry ? `Until ${new Date(toServerMs(expiry)).toLocaleString([], EXPIRY_FORMAT)}` : "Signed in for this tab"}</div>
        )}
      </Text>
      {principal && (
        <Button size="xs" variant="default" loading={leave.isPending} onClick={() => leave.mutate()}>
          Sign out
        </Button>
      )}
    </Stack>
  );
}
