import { expect } from "@playwright/test";
import { inferUnit } from "../src/graph/inferUnit";
import { logScale } from "../src/graph/scale";
import { formatWithUnit } from "../src/graph/units";
import { test } from "./fixtures";

test("the unit of a query follows from its metrics and operations", () => {
  const metadata: Record<string, string> = { payload: "By", waited: "milliseconds" };
  const expected = {
    node_memory_MemFree_bytes: "bytes",
    '{"memory.usage_bytes", a="b"} offset 1h': "bytes",
    'max_over_time({__name__="a_celsius"}[5m:1m])': "celsius",
    "sum by (device) (rate(received_bytes_total[5m]))": "bytes/s",
    "rate(received_bytes_total[5m]) * 8": "bits/s",
    "-increase(received_bytes_total[5m])": "bytes",
    "rate(cpu_seconds_total[5m])": "seconds/s",
    "rate(requests_total[5m]) or vector(0)": "/s",
    latency_seconds_count: "",
    "rate(latency_seconds_count[5m])": "/s",
    "rate(latency_seconds_bucket[5m])": "/s",
    "rate(latency_seconds_sum[5m]) / rate(latency_seconds_count[5m])": "seconds",
    "histogram_quantile(0.9, sum by (le) (rate(latency_seconds_bucket[5m])))": "seconds",
    "histogram_avg(rate(latency_seconds[5m]))": "seconds",
    "histogram_count(rate(latency_seconds[5m]))": "/s",
    'rate(latency_seconds_bucket{le="1"}[5m]) / ignoring (le) rate(latency_seconds_count[5m])': "ratio",
    "1 - free_bytes / size_bytes": "ratio",
    "100 * (1 - free_bytes / size_bytes)": "percent",
    'rate(requests_total{code="500"}[5m]) / rate(requests_total[5m])': "ratio",
    "rate(samples_total[5m]) / rate(requests_total[5m])": "",
    "rate(read_bytes_total[5m]) / rate(read_time_seconds_total[5m])": "bytes/s",
    "topk(3, hit_ratio) > 0.5": "ratio",
    "hit_ratio > bool 0.5": "",
    "count(size_bytes)": "",
    "size_bytes / 1024": "",
    "size_bytes + latency_seconds": "",
    "size_bytes * on (job) group_left (version) build_info": "bytes",
    process_start_time_seconds: "",
    "time() - process_start_time_seconds": "seconds",
    "job:sent_bytes:rate5m": "",
    "instance:cpu:ratio": "ratio",
    sent_bytes_per_second: "bytes/s",
    "rate(payload_total[5m])": "bytes/s",
    "histogram_quantile(0.5, waited_bucket)": "milliseconds",
    "sum(": "",
  };
  expect(Object.fromEntries(Object.keys(expected).map((query) => [query, inferUnit(query, (name) => metadata[name])]))).toEqual(expected);
});

test("values are written with their units", () => {
  const cases: [number, string, string][] = [
    [-1536, "bytes/s", "-1.5 KiB/s"],
    [1010, "bytes", "1010 B"],
    [0, "seconds", "0 s"],
    [0.00025, "seconds", "250 µs"],
    [90_000, "milliseconds", "1.5 min"],
    [0.25, "seconds/s", "0.25 s/s"],
    [0.125, "ratio", "12.5%"],
    [2500, "/s", "2.5K/s"],
    [-Infinity, "bytes", "-Inf"],
    [3, "constructor", "3"],
  ];
  expect(cases.map(([value, unit]) => formatWithUnit(value, unit))).toEqual(cases.map(([, , text]) => text));
});

test("a logarithmic axis has a place for zero and negative values", () => {
  const ticks = (...values: (number | null)[]) => [...logScale([values]).ticks.values()];
  expect(ticks(3, null, 4000)).toEqual([1, 10, 100, 1000, 10_000]);
  expect(ticks(-900, 0, 30)).toEqual([-1000, -100, -10, 0, 10, 100]);
  expect(ticks(-30, -300)).toEqual([-500, -200, -100, -50, -20]);
  const binary = [...logScale([[200, 900_000]], true).ticks.values()].map((tick) => formatWithUnit(tick, "bytes"));
  expect(binary).toEqual(["100 B", "1 KiB", "10 KiB", "100 KiB", "1 MiB"]);
  expect(ticks(10, 10)).toEqual([10, 20]);
  expect(ticks(0, 0)).toEqual([0, 1]);
  for (const values of [[], [-Number.MAX_VALUE, Number.MIN_VALUE, Number.MAX_VALUE], [1e-300, 1e300]]) {
    const positions = [...logScale([values]).ticks.keys()];
    expect(positions.length > 1 && positions.length < 14 && positions.every(Number.isFinite), String(values)).toBe(true);
    expect(positions).toEqual(positions.toSorted((a, b) => a - b));
  }
});
