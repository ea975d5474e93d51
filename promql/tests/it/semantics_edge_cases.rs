//! Behaviour of Prometheus 3.14 that its acceptance scripts do not cover.

use crate::harness::check_sharded;

fn check(script: &str) {
    check_sharded(script, false);
    check_sharded(script, true);
}

#[test]
fn classic_histograms_that_are_not_monotonic() {
    check(
        r#"
load 1m
  b{le="1"} 2
  b{le="+Inf"} 1
  negative{le="1"} 0
  negative{le="+Inf"} -1
  gap{le="1"} 1
  gap{le="2"} 3
  gap{le="3"} NaN
  gap{le="4"} 4
  gap{le="+Inf"} 4

eval instant at 0 histogram_fraction(0, 1, b)
  {} 1

eval instant at 0 histogram_fraction(1, +Inf, b)
  {} 0

eval instant at 0 histogram_quantile(0.5, negative)
  expect info regex: .*needed to be fixed for monotonicity.*
  {} NaN

eval instant at 0 histogram_quantile(0.5, gap)
  {} NaN
"#,
    );
}

#[test]
fn count_sum_and_avg_read_histograms_without_buckets() {
    check(
        r#"
load 15s
  g {{count:3 sum:3 buckets:[2 1] counter_reset_hint:gauge}} {{count:4 sum:4 buckets:[1 3] counter_reset_hint:gauge}}
  c{i="1"} {{schema:-53 count:2 sum:2 custom_values:[1 2] buckets:[1 1]}}
  c{i="2"} {{schema:-53 count:2 sum:4 custom_values:[1 3] buckets:[1 1]}}

eval instant at 15s histogram_count(irate(g[1m]))
  {} 0.06666666666666667

eval instant at 15s histogram_sum(2 * irate(g[1m]))
  {} 0.13333333333333333

eval instant at 15s histogram_count(irate(g[1m]) </ Inf)
  {} 0.26666666666666666

eval instant at 15s last_over_time(histogram_count(irate(g[1m]))[15s:15s])
  {} 0.26666666666666666

eval instant at 0 histogram_count(sum(c))
  expect no_info
  {} 4

eval instant at 0 histogram_avg(c{i="1"} + ignoring (i) c{i="2"})
  expect no_info
  {} 1.5

eval instant at 0 histogram_count(sum(c) </ Inf)
  expect info msg: PromQL info: mismatched custom buckets were reconciled during aggregation (1:21)
  {} 4
"#,
    );
}

#[test]
fn sort_warns_where_the_evaluated_start_and_end_differ() {
    check(
        r#"
load 15s
  m 1x10

eval range from 0 to 1m step 1m sort(vector(1))
  expect no_warn
  {} 1 1

eval range from 0 to 1m step 1m sort(timestamp(m @ 15)) + m
  expect no_warn
  {} 16 16

eval range from 1m to 1m step 1m sort(m)
  expect no_warn
  m 1

eval range from 0 to 30s step 1m sort(m)
  expect warn msg: PromQL warning: sort is ineffective for range queries since results are always ordered by labels (1:1)
  m 1

eval instant at 1m sort(m)[1m:15s]
  expect range vector from 15s to 1m step 15s
  expect warn msg: PromQL warning: sort is ineffective for range queries since results are always ordered by labels (1:1)
  m 1 1 1 1

eval range from 1m to 1m step 1m count_over_time(sort(m)[15s:15s])
  expect no_warn
  {} 1
"#,
    );
}

#[test]
fn parameters_of_aggregations() {
    check(
        r#"
load 1m
  m 1x2
  h {{count:1 sum:1}}x2

eval instant at 0 topk(-Inf, vector(1))

eval instant at 0 bottomk(-Inf, m)

eval instant at 0 limitk(-1e30, m)

eval range from 0 to 1m step 1m topk((time() - 1) * Inf, m)
  expect fail msg: Scalar value -Inf underflows int64

eval range from 1m to 2m step 1m topk(time() / 60 * 1e19, m)
  expect fail msg: Scalar value 2e+19 overflows int64

eval instant at 0 topk(1, h)
  expect info msg: PromQL info: ignored histogram in topk aggregation (1:1)

eval range from 1m to 2m step 1m quantile(time(), m)
  expect warn msg: PromQL warning: quantile value should be between 0 and 1, got 120 (1:10)
  {} Inf Inf

eval range from 1m to 2m step 1m limit_ratio(time(), m)
  expect warn msg: PromQL warning: ratio value should be between -1 and 1, got 120, capping to 1 (1:13)
  m 1 1

eval instant at 0 count_values without () ("__name__", m)
  {} 1

eval instant at 0 count_values("__name__", -m)
  {__name__="-1"} 1
"#,
    );
}

#[test]
fn parameters_of_range_functions_are_checked_only_where_there_are_samples() {
    check(
        r#"
load 1m
  m 1x2
  h {{count:1 sum:1}}x2
  mixed 1 {{count:1 sum:1}}

eval instant at 0 quantile_over_time(2, h[1m])
  expect no_warn

eval instant at 0 quantile_over_time(2, m[1m])
  expect warn msg: PromQL warning: quantile value should be between 0 and 1, got 2 (1:20)
  {} Inf

eval instant at 1m quantile_over_time(1, mixed[2m])
  expect info msg: PromQL info: ignored histograms in a range containing both floats and histograms for metric name "mixed" (1:20)
  {} 1

eval instant at 0 double_exponential_smoothing(missing[1m], 2, 2)

eval instant at 0 double_exponential_smoothing(h[1m], 0.5, 2)
  expect fail msg: invalid trend factor. Expected: 0 < tf < 1, got: 2.000000
"#,
    );
}

#[test]
fn operands_that_cannot_be_combined_do_not_count_as_matched() {
    check(
        r#"
load 1m
  f{i="1"} 1
  f{i="2"} 2
  h {{count:1 sum:1}}
  hs{i="1"} {{count:1 sum:1}}
  hs{i="2"} {{count:2 sum:2}}

eval instant at 0 f + on () h
  expect info msg: PromQL info: incompatible sample types encountered for binary operator "+": float + histogram (1:1)

eval instant at 0 f </ on () vector(1)
  expect info

eval instant at 0 f * on () h
  expect fail msg: multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)

eval instant at 0 hs == on () h
  expect fail msg: multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)

eval instant at 0 h + on () fill_left (10) f{i="2"}
  expect info
  {} 12
"#,
    );
}

#[test]
fn a_collision_of_counter_resets_drops_the_sum_of_two_histograms() {
    check(
        r#"
load 1m
  a {{count:5 sum:5 buckets:[5]}} {{count:1 sum:1 buckets:[1]}}
  b {{count:1 sum:1 buckets:[1]}} {{count:2 sum:2 buckets:[2]}}

eval range from 0 to 1m step 1m histogram_count(a + b)
  expect warn msg: PromQL warning: conflicting counter resets during histogram addition (1:17)
  {} 6 _
"#,
    );
}

#[test]
fn histograms_in_ranges() {
    check(
        r#"
load 1m
  h {{count:1 sum:1 buckets:[1]}} {{count:1 sum:1 buckets:[1 0]}} {{count:1 sum:1 buckets:[0 1]}}
  layouts {{schema:-53 count:1 custom_values:[1] buckets:[1]}} {{schema:-53 count:2 custom_values:[2] buckets:[2]}} {{count:3 buckets:[3]}}
  gauge {{count:1 counter_reset_hint:gauge}}x1 {{schema:-53 count:2 custom_values:[2] buckets:[2] counter_reset_hint:gauge}}

eval range from 1m to 2m step 1m changes(h[5m])
  {} 0 1

eval instant at 2m sum_over_time(layouts[5m])
  expect warn regex: .*exponential and custom buckets.*
  expect no_info

eval instant at 2m rate(gauge[5m])
  expect warn regex: .*exponential and custom buckets.*
  expect warn regex: .*is not a counter.*

eval instant at 2m h[1m] anchored
  expect fail msg: anchored modifier is not supported with histograms
"#,
    );
}

#[test]
fn functions_that_look_at_their_argument_or_at_the_query() {
    check(
        r#"
load 1m
  m 1

eval instant at 0 absent(missing{a!="x", a="y", b="x", b=~"y"})
  {a="y"} 1

eval instant at 0 absent(+missing{a="y"})
  {} 1

eval range from 30s to 1m step 30s timestamp(+m)
  {} 30 60

eval range from 30s to 1m step 30s timestamp((m))
  {} 0 0

eval range from 1m to 1m step 30s step()
  {} 0

eval instant at 0 label_join(m, "", "", "")
  expect fail regex: invalid source label name.*
"#,
    );
}

#[test]
fn info_leaves_the_default_info_metric_alone_and_names_a_histogram() {
    check(
        r#"
load 1m
  m{job="a"} 1
  target_info{job="a", version="1"} 1
  h_info{job="a"} {{count:1 sum:1}}

eval instant at 0 info(target_info, {other=~".+"})
  target_info{job="a", version="1"} 1

eval instant at 0 info(m, {__name__="h_info"})
  expect fail msg: this should be an info metric, with float samples: {__name__="h_info", job="a"}
"#,
    );
}

#[test]
fn names_and_metadata_when_each_operator_drops_names() {
    check_sharded(
        r#"
load 1m
  m 1
  h{__type__="histogram"} {{count:1 sum:1}}

eval instant at 0 histogram_quantile(0.5, m)
  expect warn msg: PromQL warning: bucket label "le" is missing or has a malformed value of "" (1:25)

eval instant at 0 histogram_count(h)
  {__type__="histogram"} 1
"#,
        false,
    );
}
