import { Button, Group, NativeSelect, Popover, SimpleGrid, Stack, TextInput } from "@mantine/core";
import { useState, type ReactNode } from "react";
import { Form } from "../components/Form";
import { attempt } from "../lib/attempt";
import { serverNowMs } from "../lib/clock";
import { formatTime } from "../lib/format";
import { timeZoneOf } from "../lib/timeZone";
import { setParams, useParam } from "../lib/url";
import { RefreshSelect } from "../pages/query/RefreshSelect";
import { periodOf, type Calendar } from "./time";

const PRESETS = ["5m", "15m", "30m", "1h", "3h", "6h", "12h", "24h", "2d", "7d", "30d", "90d"];
const BUTTON = { size: "xs", variant: "default" } as const;

interface TimeParams {
  from: string;
  to: string;
  refresh: string;
  calendar?: Calendar;
}

export function useTimeParams({ from, to, refresh }: TimeParams): TimeParams {
  return { from: useParam("from", from), to: useParam("to", to), refresh: useParam("refresh", refresh) };
}

export const zoomTo = (start: number, end: number) =>
  setParams({ from: String(Math.floor(start) * 1000), to: String(Math.ceil(end) * 1000) });

const readable = (time: string, calendar?: Calendar) => (/^\d+$/.test(time) ? formatTime(Number(time), calendar?.timeZone) : time);

function RangeForm({ from, to, calendar, onChoose }: TimeParams & { onChoose: (from: string, to: string) => void }) {
  const [[start, end], setDraft] = useState<[string, string]>([readable(from || "now-1h", calendar), readable(to, calendar)]);
  const [error, setError] = useState<string>();
  const submit = () => {
    const period = attempt(() => periodOf(start.trim(), end.trim(), serverNowMs() / 1000, calendar));
    // Milliseconds mean the same in every time zone.
    const param = (text: string, seconds: number) => (text.includes("now") ? text.trim() : String(seconds * 1000));
    if (period instanceof Error) setError(period.message);
    else onChoose(param(start, period.start), param(end, period.end));
  };
  return (
    <Form onSubmit={submit}>
      <Stack gap="xs">
        <SimpleGrid cols={3} spacing={2}>
          {PRESETS.map((preset) => (
            <Button key={preset} size="compact-sm" variant="subtle" onClick={() => onChoose(`now-${preset}`, "now")}>
              Last {preset}
            </Button>
          ))}
        </SimpleGrid>
        <TextInput size="xs" label="From" value={start} onChange={({ target }) => setDraft([target.value, end])} />
        <TextInput size="xs" label="To" value={end} error={error} onChange={({ target }) => setDraft([start, target.value])} />
        <Button size="xs" type="submit">
          Apply
        </Button>
      </Stack>
    </Form>
  );
}

export function TimeControls({ onRefresh, children, ...time }: TimeParams & { onRefresh: () => void; children?: ReactNode }) {
  const { from, to, refresh, calendar } = time;
  const [isOpen, setOpen] = useState(false);
  const [, count, unit] = (to === "now" && /^now-(\d+)(\w)$/.exec(from)) || [];
  const label = count ? `Last ${count}${unit}` : from ? `${readable(from, calendar)} to ${readable(to, calendar)}` : "Saved time ranges";
  const period = attempt(() => periodOf(from, to, serverNowMs() / 1000, calendar));
  const choose = (from: string, to: string) => {
    setParams({ from, to });
    setOpen(false);
  };
  const zoomOut = (start: number, end: number) => {
    const last = Math.max(end, Math.min(serverNowMs() / 1000, end + (end - start) / 2));
    if (count) choose(`now-${Number(count) * 2}${unit}`, to);
    else zoomTo(Math.max(0, last - 2 * (end - start)), last);
  };
  return (
    <Group gap={6}>
      <Popover opened={isOpen} onChange={setOpen} width={320} shadow="md" trapFocus returnFocus>
        <Popover.Target>
          <Button {...BUTTON} aria-label={`Time range: ${label}`} onClick={() => setOpen(!isOpen)}>
            {label} ▾
          </Button>
        </Popover.Target>
        <Popover.Dropdown>
          <RangeForm {...time} onChoose={choose} />
        </Popover.Dropdown>
      </Popover>
      {children}
      {!(period instanceof Error) && (
        <Button {...BUTTON} px={8} onClick={() => zoomOut(period.start, period.end)}>
          Zoom out
        </Button>
      )}
      <RefreshSelect refresh={refresh} onChange={(interval) => setParams({ refresh: interval || "off" })} />
      <Button {...BUTTON} px={8} aria-label="Reload" title="Reload" onClick={onRefresh}>
        ↻
      </Button>
    </Group>
  );
}

/** Switches between the browser's time zone, UTC and the one that the dashboard was saved with. */
export function TimeZoneSelect({ current, saved }: { current?: string; saved: string }) {
  const named = new Set(["UTC", timeZoneOf(saved) ?? "UTC", current ?? "UTC"]);
  return (
    <NativeSelect
      size="xs"
      aria-label="Time zone"
      data={[{ value: "browser", label: "Browser time" }, ...named]}
      value={current ?? "browser"}
      onChange={({ target }) => setParams({ timezone: target.value })}
    />
  );
}
