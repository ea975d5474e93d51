import { Stack, Text } from "@mantine/core";
import { useDebouncedValue } from "@mantine/hooks";
import { useJson } from "../../api/hooks";
import { useSession } from "../../app/session";
import { LabelList } from "../../components/LabelList";
import { Loaded, Loading } from "../../components/Loaded";
import { plural } from "../../lib/format";
import { usePaged } from "./GroupList";
import { common, without } from "./instances";
import { formatMatcher } from "./matchers";
import { REFRESH_MS, type Alert, type Matcher } from "./types";

const ALERTS_SHOWN = 10;

/** The alerts that a silence would match. The node selects them with the code that applies silences. */
export function SilencePreview({ matchers }: { matchers: Matcher[] }) {
  const { base, may } = useSession();
  const filter = matchers.map(formatMatcher);
  const text = filter.join();
  const [isSettled, mayList] = [useDebouncedValue(text, 300)[0] === text, may("aps:ListAlertManagerAlerts")];
  const options = { params: { filter }, enabled: mayList && isSettled, refreshMs: REFRESH_MS };
  const alerts = useJson<Alert[]>(`${base}/alertmanager/api/v2/alerts`, options);
  if (!mayList) return null;
  return (
    <Stack component="section" aria-label="Preview" gap={6} mih={80}>
      {isSettled ? <Loaded query={alerts}>{(matched) => <Matched alerts={matched} />}</Loaded> : <Loading />}
    </Stack>
  );
}

function Matched({ alerts }: { alerts: Alert[] }) {
  const [shown, more] = usePaged(
    alerts.toSorted((a, b) => (JSON.stringify(a.labels) < JSON.stringify(b.labels) ? -1 : 1)),
    ALERTS_SHOWN,
  );
  const shared = common(alerts.map(({ labels }) => labels));
  return (
    <>
      <Text role="status" size="sm" fw={600}>
        Matches {plural(alerts.length, "firing alert")}.
      </Text>
      <LabelList labels={shared} />
      {alerts.length > 1 && (
        <Stack gap={4} className="tree">
          {shown.map(({ fingerprint, labels }) => (
            <LabelList key={fingerprint} labels={without(labels, shared)} />
          ))}
        </Stack>
      )}
      {more}
    </>
  );
}
