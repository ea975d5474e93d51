import { Group, UnstyledButton } from "@mantine/core";
import { formatPairs, type Labels } from "../lib/format";

interface ChipsProps {
  texts: string[];
  /** Makes the chips buttons that add to a filter. */
  onSelect?: (index: number) => void;
}

export function Chips({ texts, onSelect }: ChipsProps) {
  return (
    <Group gap={4} miw={0}>
      {texts.map((text, index) =>
        onSelect ? (
          <UnstyledButton key={index} className="mono label" title="Add to the filter" onClick={() => onSelect(index)}>
            {text}
          </UnstyledButton>
        ) : (
          <span key={index} className="mono label">
            {text}
          </span>
        ),
      )}
    </Group>
  );
}

export function LabelList({ labels, onSelect }: { labels: Labels; onSelect?: (name: string, value: string) => void }) {
  const select = (index: number) => {
    const pair = Object.entries(labels)[index];
    if (pair) onSelect?.(...pair);
  };
  return <Chips texts={formatPairs(labels)} onSelect={onSelect && select} />;
}
