"""The ServiceMonitors of a site, and the equivalent jobs that the Prometheus Operator would render."""

from dataclasses import dataclass

from launcher import Json

from .model import STATE_METRICS, Site
from .targets import CADVISOR_PATH

PORT_NAME = "metrics"
META = "__meta_kubernetes_"


@dataclass(frozen=True)
class Monitor:
    """Selects the services of its namespace that have its name in their label `monitor`."""

    namespace: str
    name: str

    @property
    def paths(self) -> list[str]:
        return ["/metrics", CADVISOR_PATH] if self == KUBELET else ["/metrics"]

    @property
    def honors_labels(self) -> bool:
        return self.name in (KUBELET.name, STATE_METRICS.name)

    def spec(self, interval_s: int) -> Json:
        endpoint: Json = {"port": PORT_NAME, "interval": f"{interval_s}s", "honorLabels": self.honors_labels}
        if self == KUBELET:
            endpoint["relabelings"] = [{"sourceLabels": ["__metrics_path__"], "targetLabel": "metrics_path"}]
        endpoints = [endpoint | {"path": path} for path in self.paths]
        return {"selector": {"matchLabels": {"monitor": self.name}}, "endpoints": endpoints, "scrapeNativeHistograms": True}

    def relabel_rules(self) -> list[Json]:
        def rule(*sources: str, **fields: str) -> Json:
            return {"source_labels": [source if source.startswith("__") else META + source for source in sources], **fields}

        target = ("endpoint_address_target_kind", "endpoint_address_target_name")
        return [
            {"source_labels": ["job"], "target_label": "__tmp_prometheus_job_name"},
            rule("service_label_monitor", "service_labelpresent_monitor", action="keep", regex=f"({self.name});true"),
            rule("endpoint_port_name", action="keep", regex=PORT_NAME),
            rule(*target, regex="Node;(.*)", target_label="node"),
            rule(*target, regex="Pod;(.*)", target_label="pod"),
            rule("namespace", target_label="namespace"),
            rule("service_name", target_label="service"),
            rule("pod_name", target_label="pod"),
            rule("pod_container_name", target_label="container"),
            rule("pod_phase", action="drop", regex="(Failed|Succeeded)"),
            rule("service_name", target_label="job"),
            {"target_label": "endpoint", "replacement": PORT_NAME},
            *([rule("__metrics_path__", target_label="metrics_path")] if self == KUBELET else []),
            rule("__address__", target_label="__tmp_hash", action="hashmod") | {"modulus": 1},
            rule("__tmp_hash", action="keep", regex="0"),
        ]


KUBELET = Monitor("kube-system", "kubelet")


def monitors(site: Site) -> list[Monitor]:
    return [KUBELET, *dict.fromkeys(Monitor(workload.namespace, workload.monitor) for workload in site.pods if workload.monitor)]


def prometheus_jobs(site: Site, api_url: str) -> list[Json]:
    """Returns the `scrape_configs` of prometheus.yml."""
    return [
        {
            "job_name": f"serviceMonitor/{monitor.namespace}/{monitor.name}/{number}",
            "honor_labels": monitor.honors_labels,
            "metrics_path": path,
            "scrape_interval": f"{site.settings.interval_s}s",
            "kubernetes_sd_configs": [{"role": "endpoints", "api_server": api_url, "namespaces": {"names": [monitor.namespace]}}],
            "relabel_configs": monitor.relabel_rules(),
        }
        for monitor in monitors(site)
        for number, path in enumerate(monitor.paths)
    ]


def flotilla_sources(api_url: str) -> Json:
    """Returns the sources file with which Flotilla reads the monitors from the API server."""
    kubernetes = {"api_server": api_url, "monitors": [{"workspace": "default", "kinds": ["ServiceMonitor"]}]}
    return {"sources": [{"name": "site", "networks": ["127.0.0.0/8"], "kubernetes": kubernetes}]}
