/** Maps values to positions on a logarithmic axis. uPlot's own scale has no place for zero and negative values. */
export interface LogScale {
  position: (value: number) => number;
  /** Positions that are labelled, with their values. The first and the last bound the axis. */
  ticks: Map<number, number>;
}

const TICKS_MAX = 9;

/**
 * Positive values lie above zero and negative ones below it. Each side begins one step from zero, at the power of ten of the smallest.
 * With `isBinary`, the ticks count 1024 as a thousand.
 */
export function logScale(rows: (number | null)[][], isBinary = false): LogScale {
  let [min, max, smallest] = [Infinity, -Infinity, Infinity];
  for (const row of rows) {
    for (const value of row) {
      if (value === null) continue;
      [min, max] = [Math.min(min, value), Math.max(max, value)];
      if (value !== 0) smallest = Math.min(smallest, Math.abs(value));
    }
  }
  if (smallest === Infinity) [min, max, smallest] = [0, 1, 1];
  const lowest = Math.floor(Math.log10(smallest));
  const decadesUpTo = (size: number) => (size > 0 ? Math.log10(size) - lowest : 0);
  const decades = decadesUpTo(max) + decadesUpTo(-min);
  const stride = Math.max(1, Math.ceil(decades / (TICKS_MAX - 2)));
  const position = (value: number) => (value === 0 ? 0 : Math.sign(value) * (stride + Math.log10(Math.abs(value)) - lowest));
  const sizes: number[] = [];
  for (let power = lowest; (sizes.at(-1) ?? 0) <= Math.min(Math.max(-min, max), 1e308); power += stride) {
    const factor = isBinary && power > 0 ? 1.024 ** Math.floor(power / 3) : 1;
    for (const digit of decades <= 2 ? [1, 2, 5] : [1]) sizes.push(Math.min(Number(`${digit}e${power}`) * factor, Number.MAX_VALUE));
  }
  const all = [...sizes.map((size) => -size).reverse(), 0, ...sizes];
  const first = all.findLastIndex((value) => value <= min);
  const last = Math.max(
    first + 1,
    all.findIndex((value) => value >= max),
  );
  return { position, ticks: new Map(all.slice(first, last + 1).map((value) => [position(value), value])) };
}
