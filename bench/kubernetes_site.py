#!/usr/bin/env python3
"""Monitors a generated Kubernetes site with Prometheus, one Flotilla node and three, one system at a time.

Each system discovers and scrapes the site, and evaluates the public rules of kube-prometheus-stack and its mixins. Rollouts replace pods
throughout, and the pods of some nodes crash when the warm-up ends. After the measurement, the rollouts stop. The script then compares the
targets and alerts with the model, and runs the queries of the public Kubernetes dashboards. With --time-queries, it then removes
the targets and rules, and times each rule and panel alone. VictoriaMetrics evaluates no rules, so only its queries count.

The exit code is 1 if a system dies, refuses a sample, fails a query or a rule, or misses a target, a scrape, an evaluation or an alert.
"""

import argparse
import json
import os
import signal
import statistics
import sys
import tempfile
import time
import urllib.error
from dataclasses import asdict
from pathlib import Path

from aged import Figures, print_figures
from cluster_model import monitors, public
from cluster_model.exporters import has_native_histograms
from cluster_model.model import REPLICAS, Settings, Site
from cluster_model.serving import RunningSite, serving
from cluster_model.targets import expected_targets
from launcher import BenchmarkError, Json, Server, flotilla_spec, free_address, run_main, running, serve_command
from rules import all_rules, get, metric
from scrape import missed_slots, query, server_spec
from site_queries import QueryCost, SiteQuery, query_figures, time_queries
from watchdog import limited, watched

SYSTEMS = ("prometheus", "flotilla-1", "flotilla-3", "victoria-metrics")
SIZES = {"small": 3000, "large": 30_000}
# Prometheus applies discovered changes every 5 s, in two stages.
DISCOVERY_S = 12
STABLE_TARGETS = 'up{job=~"kubelet|node-exporter|kube-state-metrics"}'
FAILURE_COUNTERS = {
    "Refused samples": (
        "flotilla_discarded_samples_total",
        "flotilla_scrape_dropped_samples_total",
        *(f"prometheus_target_scrapes_sample_{reason}_total" for reason in ("out_of_order", "out_of_bounds")),
    ),
    "Failed rule evaluations": ("prometheus_rule_evaluation_failures_total",),
    "Missed rule group evaluations": ("prometheus_rule_group_iterations_missed_total",),
}
# Two nodes scrape one slot while a target moves between them, and the first sample stands.
DUPLICATES = "prometheus_target_scrapes_sample_duplicate_timestamp_total"
FAILURES = (*FAILURE_COUNTERS, "Wrong targets", "Missed scrapes", "Missed alerts", "Missed native histograms", "Dashboard errors")


def system_spec(name: str, args: argparse.Namespace, live: RunningSite, directory: Path) -> Json:
    """Writes the configuration of a system to `directory`, and returns its spec."""
    for number, text in enumerate(public.rule_files(args.conformance, args.pending)):
        (directory / f"{number}.rules.yml").write_text(text)
    config, sources = directory / "prometheus.yml", directory / "sources.yml"
    jobs = monitors.prometheus_jobs(live.site, live.api_url) if not name.startswith("flotilla") else []
    timing = {"evaluation_interval": f"{args.interval}s"}
    config.write_text(json.dumps({"global": timing, "rule_files": ["*.rules.yml"], "scrape_configs": jobs}))
    if name == "prometheus":
        spec = server_spec(name, config)
        return spec | {"start": [[args.prometheus, *spec["start"][0][1:], "--enable-feature=native-histograms"]]}
    if name == "victoria-metrics":
        spec = server_spec(name, config)
        return spec | {"start": [[*spec["start"][0], "-promscrape.config.strictParse=false", "-promscrape.maxScrapeSize=1GiB"]]}
    sources.write_text(json.dumps(monitors.flotilla_sources(live.api_url)))
    flags = [f"--scrape.config-file={config}", f"--scrape.sources-file={sources}", "--self-metrics.interval=0", "--log.level=warn"]
    flags += [f"--cluster.initial-shards={args.shards}"] if name == "flotilla-3" else []
    # The nodes have no supervisor, which would hide a crash by restarting them.
    nodes = {free_address(): free_address() for _ in range(int(name.removeprefix("flotilla-")))}
    commands = [serve_command(args.flotilla, f"{{dir}}/node-{n}", web, nodes[web], list(nodes.values())) for n, web in enumerate(nodes)]
    spec = flotilla_spec([], [f"http://{web}" for web in nodes])
    return spec | {"start": [limited(command + flags, args.memory) for command in commands]}


def base_urls(server: Server) -> list[str]:
    return [url.removesuffix("/-/ready") for url in server.spec["ready"].split(",")]


def wait_until(at_s: float, server: Server, live: RunningSite) -> None:
    while (left_s := at_s - live.clock()) > 0:
        time.sleep(min(1, left_s))
        server.check_running()
        live.check_running()


def check_targets(server: Server, live: RunningSite, window: range) -> Figures:
    site, now = live.site, int(time.time())
    expected = expected_targets(site, live.ports)
    rows = query(server, "up", now)
    found = {(row["metric"]["instance"], row["metric"].get("metrics_path", "")): row["value"][1] == "1" for row in rows}
    wrong = sorted({target for target, _ in expected.items() ^ found.items()})
    for target in wrong[:5]:
        print(f"target {target}: up is {found.get(target)} instead of {expected.get(target)}", file=sys.stderr)
        for row in query(server, f'up{{instance="{target[0]}"}}[10m]', now):
            print(f"  {row['metric']} was scraped {[round(now - float(at)) for at, _ in row['values']]} s ago", file=sys.stderr)
    histories = query(server, f"{STABLE_TARGETS}[{len(window)}s]", window.stop)
    scrapes = ([float(at) for at, up in row["values"] if up == "1"] for row in histories)
    native = {pod.name for pod in site.all_pods() if pod.workload.monitor and has_native_histograms(pod.workload) and not pod.has_crashed}
    stored = query(server, "sum by (pod) (histogram_count(http_request_duration_seconds)) > 0", now)
    return {
        "Targets up": sum(found.values()),
        "Targets down": len(found) - sum(found.values()),
        "Wrong targets": len(wrong) + len(rows) - len(found),
        "Missed scrapes": sum(missed_slots(times, window.start, window.stop, site.settings.interval_s) for times in scrapes),
        "Missed native histograms": len(native - {row["metric"].get("pod") for row in stored}),
    }


def check_rules(server: Server, site: Site) -> Figures:
    """Checks that each crashed pod, and its deployment and service, has its alerts."""
    expected = set()
    for pod in site.crashing:
        expected |= {("KubePodCrashLooping", pod.name), ("KubePodNotReady", pod.name)}
        expected.add(("KubeDeploymentReplicasMismatch", pod.workload.name))
        if pod.workload.monitor:
            expected.add(("TargetDown", pod.workload.name))
    alerts = [row["metric"] for row in query(server, 'ALERTS{alertstate="firing"}', int(time.time()))]
    firing = {(alert["alertname"], alert.get(label)) for alert in alerts for label in ("pod", "deployment", "service")}
    for name, subject in sorted(expected - firing)[:5]:
        print(f"alert {name} does not fire for {subject}", file=sys.stderr)
    rules = all_rules(base_urls(server)[0])
    for rule in rules:
        if rule.get("lastError"):
            print(f"rule {rule['name']}: {rule['lastError']}", file=sys.stderr)
    return {"Rules": len(rules), "Alerts of the outage": len(expected & firing), "Missed alerts": len(expected - firing)}


def count_failures(server: Server) -> Figures:
    """Reads the counters of the whole run, including the warm-up."""
    counts = {name: metric(base_urls(server), name) for names in FAILURE_COUNTERS.values() for name in names}
    for name in filter(counts.get, counts):
        print(f"{name} is {counts[name]:.0f}", file=sys.stderr)
    return {title: sum(counts[name] for name in names) for title, names in FAILURE_COUNTERS.items()}


def run_dashboards(server: Server, args: argparse.Namespace, site: Site, start: int) -> Figures:
    """Runs each query once, without the result cache. The CPU time includes the scrapes and rules of that time."""
    queries, url, now = public.dashboard_queries(args.conformance, site), base_urls(server)[0], int(time.time())
    errors = empty = 0
    started, cpu_before = time.monotonic(), server.cpu_seconds()
    for text, is_instant in queries:
        times = {"time": now} if is_instant else {"start": start, "end": now, "step": args.interval}
        try:
            empty += not get(url, "query" if is_instant else "query_range", query=text, nocache=1, **times)["result"]
        except urllib.error.HTTPError as error:
            errors += 1
            print(f"{text}: {error.code} {error.read().decode()[:300]}", file=sys.stderr)
    cost = {"Dashboard CPU (s)": server.cpu_seconds() - cpu_before, "Dashboard time (s)": time.monotonic() - started}
    return {"Dashboard queries": len(queries), "Dashboard queries without series": empty, "Dashboard errors": errors} | cost


def measure(server: Server, args: argparse.Namespace, live: RunningSite, rss_mib: list[float], *, has_rules: bool) -> Figures:
    site = live.site
    wait_until(args.warm_up, server, live)
    start, cpu_before, first_reading = int(time.time()), server.cpu_seconds(), len(rss_mib)
    wait_until(site.settings.end_s, server, live)
    window, cpu = range(start, int(time.time())), server.cpu_seconds() - cpu_before
    figures = {"CPU (s)": cpu, "CPU (% of a core)": 100 * cpu / args.seconds, "Mean RSS (MiB)": statistics.fmean(rss_mib[first_reading:])}
    # The last new pod must be scraped, and the last replaced one must get its stale markers.
    wait_until(site.settings.end_s + DISCOVERY_S + 2.2 * args.interval, server, live)
    if not has_rules:
        return {}
    for change in site.changes:
        site.apply(change)
    figures |= check_targets(server, live, window) | check_rules(server, site) | run_dashboards(server, args, site, start)
    figures["Peak RSS (MiB)"] = server.memory_mib("VmHWM")
    figures["Series"] = get(base_urls(server)[0], "status/tsdb")["headStats"]["numSeries"]
    figures |= count_failures(server) | {"Samples scraped twice": metric(base_urls(server), DUPLICATES)}
    server.check_running()
    return figures


def measure_queries(name: str, server: Server, args: argparse.Namespace, directory: Path, queries: list[SiteQuery]) -> list[QueryCost]:
    """Makes the system idle, and times the queries over the time since its warm-up."""
    now, is_flotilla = int(time.time()), name.startswith("flotilla")
    for file in ("prometheus.yml", "sources.yml"):
        (directory / file).write_text("{}")
    # Flotilla follows its files.
    for pid in [] if is_flotilla else server.pids():
        os.kill(pid, signal.SIGHUP)
    time.sleep(args.interval + DISCOVERY_S)
    window = range(now - args.seconds, now, args.interval)
    return time_queries(server, base_urls(server)[0], queries, window, can_explain=is_flotilla)


def run_system(name: str, args: argparse.Namespace, queries: list[SiteQuery]) -> tuple[Figures, list[QueryCost]]:
    """The first system fills in `queries`."""
    site = Site(Settings(args.pods, args.monitors, args.seed, args.interval, args.churn, args.warm_up, args.warm_up + args.seconds))
    with (
        serving(site) as live,
        tempfile.TemporaryDirectory(prefix="site-") as directory,
        running(name, system_spec(name, args, live, Path(directory))) as server,
        watched(server, args.memory if name.startswith("flotilla") else None) as rss_mib,
    ):
        if live.clock() + args.interval > args.warm_up:
            raise BenchmarkError(f"the start took {live.clock():.0f} s, so --warm-up is too short")
        figures = measure(server, args, live, rss_mib, has_rules=name != "victoria-metrics")
        if not queries:
            queries += [SiteQuery("rules", rule["query"], is_instant=True) for rule in all_rules(base_urls(server)[0])]
            queries += [SiteQuery("panels", *query) for query in public.dashboard_queries(args.conformance, site)]
        return figures, measure_queries(name, server, args, Path(directory), queries) if args.time_queries else []


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--conformance", type=Path, default=os.environ.get("FLOTILLA_CONFORMANCE"), help="the data (default: $FLOTILLA_CONFORMANCE)")
    add("--flotilla", default="flotilla", help="path of the binary")
    add("--prometheus", default="prometheus", help="path of Prometheus 3.5")
    add("--only", metavar="NAME,NAME", type=lambda text: text.split(","), default=list(SYSTEMS[:3]), help=f"some of {', '.join(SYSTEMS)}")
    add("--size", choices=SIZES, default="small", help="3,000 pods with about 200,000 series (default), or ten times that")
    add("--pods", type=int, help="another size")
    add("--monitors", type=int, default=0, help=f"ServiceMonitors in one namespace, each for {REPLICAS} of the pods (default: none)")
    add("--shards", type=int, default=1, help="shards of flotilla-3 at its start (default: %(default)s)")
    add("--time-queries", action="store_true", help="also time each rule and panel alone")
    add("--seed", type=int, default=1)
    add("--churn", type=float, default=0.5, help="share of the pods that is replaced in an hour (default: %(default)s)")
    add("--interval", type=int, default=30, help="seconds between scrapes and between rule evaluations (default: %(default)s)")
    add("--pending", type=int, default=60, help="seconds that replace the `for` of every alert (default: %(default)s)")
    add("--warm-up", type=int, default=90, help="seconds before the measurement (default: %(default)s)")
    add("--seconds", type=int, default=300, help="length of the measurement (default: %(default)s)")
    add("--memory", type=int, metavar="MIB", help="memory limit of each Flotilla node, which is killed if it uses more")
    add("--out", type=Path, help="a file for the figures as JSON")
    args = parser.parse_args()
    args.pods = SIZES[args.size] if args.pods is None else args.pods
    if not args.conformance:
        parser.error("name the conformance data with --conformance or FLOTILLA_CONFORMANCE")
    if unknown := set(args.only) - set(SYSTEMS):
        parser.error(f"there is no system {min(unknown)!r}")
    if args.only[0] == "victoria-metrics":
        parser.error("victoria-metrics takes the rules from a system before it")
    if args.pods < REPLICAS or not 0 <= args.monitors <= args.pods // REPLICAS:
        parser.error(f"the site and each of --monitors need at least {REPLICAS} pods")
    if args.interval < 5 or min(args.churn, args.pending, args.memory or 0) < 0:
        parser.error("--interval must be at least 5, and --churn, --pending and --memory must not be negative")
    if args.seconds < args.pending + 2 * args.interval:
        parser.error("--seconds must cover --pending and two intervals, or the alerts cannot fire")
    return args


def main() -> int:
    args = parse_arguments()
    rows: dict[str, Figures] = {}
    costs: dict[str, list[QueryCost]] = {}
    queries: list[SiteQuery] = []
    for name in args.only:
        print(f"{name}: warming up for {args.warm_up} s, then measuring for {args.seconds} s", file=sys.stderr, flush=True)
        try:
            rows[name], costs[name] = run_system(name, args, queries)
        except (BenchmarkError, OSError) as error:
            print(f"{name}: {error}", file=sys.stderr)
    print_figures(f"{args.pods} pods, every {args.interval} s", {name: row for name, row in rows.items() if row})
    if args.time_queries:
        print_figures("Each query alone", query_figures(queries, costs))
    if args.out:
        timed = {name: [asdict(query) | asdict(cost) for query, cost in zip(queries, own, strict=False)] for name, own in costs.items()}
        args.out.write_text(json.dumps({"figures": rows, "queries": timed}, indent=1))
    return int(set(rows) != set(args.only) or any(row.get(figure) for row in rows.values() for figure in FAILURES))


if __name__ == "__main__":
    run_main(main)
