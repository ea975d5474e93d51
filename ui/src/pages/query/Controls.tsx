import { Button, Checkbox, Group, Menu, NativeSelect, SegmentedControl } from "@mantine/core";
import { useSession } from "../../app/session";
import { CommitInput, TimeInput } from "../../components/Form";
import { UNIT_LABELS } from "../../graph/units";
import { formatDuration, parseDuration } from "../../lib/format";
import { formatEnd, timesOfPanel, viewOf, type Panel } from "./panels";

const VIEWS = ["Graph", "Heatmap", "Table"].map((label) => ({ label, value: label.toLowerCase() }));
const RANGES = ["5m", "15m", "1h", "3h", "6h", "12h", "1d", "7d", "30d"];
const UNITS = [{ value: "", label: "auto" }, ...Object.entries(UNIT_LABELS).map(([value, label]) => ({ value, label }))];

export function Controls({ panel, onChange }: { panel: Panel; onChange: (changes: Partial<Panel>) => void }) {
  const { may } = useSession();
  const [view, { seconds, end, step }] = [viewOf(panel), timesOfPanel(panel)];
  const toggle = (label: string, option: "stacked" | "log" | "show_exemplars") => (
    <Checkbox
      size="xs"
      mb={7}
      label={label}
      styles={{ label: { paddingLeft: 6 } }}
      checked={panel[option] === "1"}
      onChange={(event) => onChange({ [option]: event.target.checked ? "1" : "" })}
    />
  );
  const presets = (
    <Menu position="bottom-end">
      <Menu.Target>
        <Button size="compact-xs" variant="subtle" color="gray" aria-label="Presets">
          ▾
        </Button>
      </Menu.Target>
      <Menu.Dropdown>
        {RANGES.map((range_input) => (
          <Menu.Item key={range_input} onClick={() => onChange({ range_input, end_input: "" })}>
            Last {range_input}
          </Menu.Item>
        ))}
      </Menu.Dropdown>
    </Menu>
  );
  return (
    <Group gap="xs" align="end">
      <SegmentedControl size="xs" aria-label="View" data={VIEWS} value={view} onChange={(tab) => onChange({ tab })} />
      {view !== "table" && (
        <CommitInput
          size="xs"
          w={88}
          rightSection={presets}
          label="Range"
          value={panel.range_input || "1h"}
          error={panel.range_input && !parseDuration(panel.range_input) && "Use 5m, 2h, 7d"}
          onCommit={(range_input) => onChange({ range_input })}
        />
      )}
      <TimeInput
        size="xs"
        label={`${view === "table" ? "Time" : "End"}${end === undefined ? " (now)" : ""}`}
        seconds={end}
        onChange={(time) => onChange({ end_input: time === undefined ? "" : formatEnd(time) })}
      />
      {view !== "table" && (
        <>
          <CommitInput
            size="xs"
            w={64}
            label="Step"
            placeholder="auto"
            value={panel.step_input}
            error={panel.step_input && !step && "Use 15s"}
            onCommit={(step_input) => onChange({ step_input })}
          />
          <Button size="xs" variant="default" onClick={() => onChange({ range_input: formatDuration(seconds * 2) })}>
            Zoom out
          </Button>
        </>
      )}
      {end !== undefined && (
        <Button size="xs" variant="default" onClick={() => onChange({ end_input: "" })}>
          Now
        </Button>
      )}
      {view !== "heatmap" && (
        <NativeSelect
          size="xs"
          w={96}
          label="Unit"
          data={UNITS}
          value={panel.unit}
          onChange={(event) => onChange({ unit: event.target.value })}
        />
      )}
      {view === "graph" && (
        <>
          {toggle("Stacked", "stacked")}
          {toggle("Log", "log")}
          {may("aps:QueryExemplars") && toggle("Exemplars", "show_exemplars")}
        </>
      )}
    </Group>
  );
}
