"""The series of cAdvisor, the kubelet, kube-state-metrics, node_exporter and the services."""

from collections.abc import Collection

from .exposition import Families, Family, Page, ProtobufPage, Source, TextPage
from .model import INITIAL_AGE_S, PODS_PER_NODE, Node, Pod, Site, Workload

MIB, GIB = 2**20, 2**30
CORES = 8
NODE_MEMORY = 32 * GIB
CPU_MODES = {"idle": 0.55, "user": 0.2, "system": 0.06, "iowait": 0.01, "softirq": 0.01, "irq": 0, "nice": 0, "steal": 0}
CONDITION = ("true", "false", "unknown")


def new_source(identity: str, born_s: float = -INITIAL_AGE_S) -> Source:
    return Source(Families(Family), identity, born_s)


def has_volumes(workload: Workload) -> bool:
    return workload.kind == "Deployment" and workload.number % 30 == 0


def claim_name(pod: Pod) -> str:
    return f"data-{pod.workload.name}-{pod.replica}"


def cadvisor(node: Node, pods: Collection[Pod]) -> Page:
    machine = new_source(node.name)
    machine.constants(machine_cpu_cores=CORES, machine_memory_bytes=NODE_MEMORY)
    for pod in pods:
        source = Source(machine.families, pod.uid, pod.born_s).labeled(namespace=pod.workload.namespace, pod=pod.name)
        cgroup, container_id = f"/kubepods/burstable/pod{pod.uid}", pod.uid.replace("-", "") * 2
        network = source.labeled(id=cgroup, interface="eth0")
        for way in ("receive", "transmit"):
            rates = {"bytes": 40_000, "packets": 90, "packets_dropped": 0, "errors": 0}
            network.counters(**{f"container_network_{way}_{what}_total": rate for what, rate in rates.items()})
        if pod.has_crashed:
            continue
        container = source.labeled(container=pod.workload.name, id=f"{cgroup}/{container_id}", image=pod.image, name=container_id)
        container.labeled(cpu="total").counters(container_cpu_usage_seconds_total=0.06)
        container.counters(container_cpu_cfs_periods_total=10, container_cpu_cfs_throttled_periods_total=0.2)
        container.counters(container_cpu_cfs_throttled_seconds_total=0.004, container_oom_events_total=0)
        container.gauges(container_memory_working_set_bytes=200 * MIB, container_memory_rss=160 * MIB, container_memory_cache=50 * MIB)
        container.constants(container_memory_swap=0)
    return TextPage(machine.families)


def kubelet(node: Node, pods: Collection[Pod]) -> Page:
    source = new_source(node.name)
    source.labeled(node=node.name).constants(kubelet_node_name=1)
    source.labeled(git_version="v1.33.1", major=1, minor=33).constants(kubernetes_build_info=1)
    source.constants(kubelet_running_pods=len(pods))
    source.histogram("kubelet_pleg_relist_duration_seconds", 1)
    source.labeled(operation_type="sync").histogram("kubelet_pod_worker_duration_seconds", 0.5)
    source.labeled(code=200, host="kubernetes.default.svc", method="GET").counters(rest_client_requests_total=2)
    for pod in pods:
        if not has_volumes(pod.workload):
            continue
        volume = source.labeled(namespace=pod.workload.namespace, persistentvolumeclaim=claim_name(pod))
        volume.constants(kubelet_volume_stats_capacity_bytes=100 * GIB, kubelet_volume_stats_inodes=6e6)
        volume.gauges(kubelet_volume_stats_used_bytes=30 * GIB, kubelet_volume_stats_available_bytes=40 * GIB)
        volume.gauges(kubelet_volume_stats_inodes_used=1e6, kubelet_volume_stats_inodes_free=3e6)
    return TextPage(source.families)


def node_exporter(pod: Pod) -> Page:
    source = new_source(pod.uid)
    for cpu in range(CORES):
        for mode, rate in CPU_MODES.items():
            source.labeled(cpu=cpu, mode=mode).counters(node_cpu_seconds_total=rate)
    source.labeled(core=0, package=0).counters(node_cpu_core_throttles_total=0)
    source.labeled(nodename=pod.node.name, release="6.8.0", sysname="Linux").constants(node_uname_info=1)
    source.constants(node_memory_MemTotal_bytes=NODE_MEMORY, node_filefd_maximum=1e6, node_nf_conntrack_entries_limit=262_144)
    source.constants(node_timex_sync_status=1, node_timex_offset_seconds=0, node_timex_maxerror_seconds=0.01, node_textfile_scrape_error=0)
    memory_gib = {"MemAvailable": 16, "MemFree": 6, "Cached": 8, "Buffers": 1, "Slab": 1}
    source.gauges(**{f"node_memory_{what}_bytes": size * GIB for what, size in memory_gib.items()})
    source.gauges(node_load1=3, node_load5=3, node_load15=3, node_filefd_allocated=5000, node_nf_conntrack_entries=9000)
    source.counters(node_vmstat_pgmajfault=1, node_context_switches_total=20_000)
    for device in ("lo", "eth0", "cni0"):
        interface = source.labeled(device=device)
        interface.constants(node_network_up=1)
        for way in ("receive", "transmit"):
            rates = {"bytes": 40_000 * PODS_PER_NODE, "packets": 90 * PODS_PER_NODE, "drop": 0, "errs": 0}
            interface.counters(**{f"node_network_{way}_{what}_total": rate for what, rate in rates.items()})
    for device, mountpoint in (("nvme0n1", "/"), ("nvme1n1", "/var/lib/kubelet")):
        disk = source.labeled(device=device)
        disk.counters(node_disk_io_time_seconds_total=0.1, node_disk_io_time_weighted_seconds_total=0.2)
        disk.counters(node_disk_read_bytes_total=MIB, node_disk_written_bytes_total=4 * MIB)
        filesystem = source.labeled(device=f"/dev/{device}p1", fstype="ext4", mountpoint=mountpoint)
        filesystem.constants(node_filesystem_size_bytes=200 * GIB, node_filesystem_files=12e6, node_filesystem_readonly=0)
        filesystem.gauges(node_filesystem_avail_bytes=120 * GIB, node_filesystem_files_free=7e6)
    return TextPage(source.families)


def has_native_histograms(workload: Workload) -> bool:
    return workload.kind == "Deployment" and workload.number % 4 == 0


def service(pod: Pod) -> Page:
    source, is_native = new_source(pod.uid, pod.born_s), has_native_histograms(pod.workload)
    source.labeled(version="go1.24.4").constants(go_info=1)
    source.counters(process_cpu_seconds_total=0.06, go_memstats_alloc_bytes_total=2 * MIB)
    source.gauges(process_resident_memory_bytes=160 * MIB, process_open_fds=60, go_goroutines=120, go_memstats_heap_inuse_bytes=90 * MIB)
    for route in ("cart", "items", "login", "users"):
        handler = source.labeled(handler=f"/api/v1/{route}", method="GET")
        for code, rate in ((200, 19), (404, 0.9), (500, 0.1)):
            handler.labeled(code=code).counters(http_requests_total=rate)
        (handler.native_histogram if is_native else handler.histogram)("http_request_duration_seconds", 20)
    return ProtobufPage(source.families) if is_native else TextPage(source.families)


def pod_state(namespace: Source, pod: Pod, outage_at_s: float) -> None:
    source, is_ready = namespace.labeled(pod=pod.name, uid=pod.uid), not pod.has_crashed
    place = source.labeled(host_ip=pod.node.ip, pod_ip=pod.ip, node=pod.node.name, host_network=str(pod.ip == pod.node.ip).lower())
    place.labeled(created_by_kind=pod.owner_kind, created_by_name=pod.owner, priority_class="standard").constants(kube_pod_info=1)
    source.labeled(owner_kind=pod.owner_kind, owner_name=pod.owner, owner_is_controller="true").constants(kube_pod_owner=1)
    source.states("kube_pod_status_phase", "phase", ("Pending", "Running", "Succeeded", "Failed", "Unknown"), "Running")
    source.states("kube_pod_status_ready", "condition", CONDITION, str(is_ready).lower())
    source.labeled(qos_class="Burstable").constants(kube_pod_status_qos_class=1)
    source.labeled(reason="Evicted").constants(kube_pod_status_reason=0)
    container = source.labeled(container=pod.workload.name)
    container.labeled(image=pod.image).constants(kube_pod_container_info=1)
    container.constants(kube_pod_container_status_ready=is_ready, kube_pod_container_status_running=is_ready)
    container.constants(kube_pod_container_status_waiting=pod.has_crashed, kube_pod_container_status_terminated=0)
    Source(source.families, pod.uid, outage_at_s, container.labels).counters(kube_pod_container_status_restarts_total=pod.has_crashed / 20)
    for resource, unit, request in (("cpu", "core", 0.1), ("memory", "byte", 256 * MIB)):
        amounts = container.labeled(node=pod.node.name, resource=resource, unit=unit)
        amounts.constants(kube_pod_container_resource_requests=request, kube_pod_container_resource_limits=2 * request)
    if has_volumes(pod.workload):
        namespace.labeled(persistentvolumeclaim=claim_name(pod)).constants(kube_persistentvolumeclaim_info=1)
    if pod.has_crashed:
        container.labeled(reason="CrashLoopBackOff").constants(kube_pod_container_status_waiting_reason=1)
        container.labeled(reason="Error").constants(kube_pod_container_status_last_terminated_reason=1)
        container.constants(kube_pod_container_status_last_terminated_exitcode=1)


def workload_state(namespace: Source, workload: Workload, pods: list[Pod]) -> None:
    for kind in ("service", "endpoint", "configmap", "secret"):
        namespace.labeled(**{kind: workload.name}).constants(**{f"kube_{kind}_info": 1})
    source = namespace.labeled(**{workload.kind.lower(): workload.name})
    values = {"labels": 1, "metadata_generation": 1, "status_observed_generation": 1}
    if workload.kind == "Deployment":
        crashed = sum(pod.has_crashed for pod in pods)
        values |= {"spec_replicas": len(pods), "status_replicas_updated": len(pods)}
        values |= {"status_replicas_available": len(pods) - crashed, "status_replicas_unavailable": crashed}
        for owner in sorted({pod.owner for pod in pods}):
            namespace.labeled(replicaset=owner, owner_kind="Deployment", owner_name=workload.name).constants(kube_replicaset_owner=1)
    source.constants(**{f"kube_{workload.kind.lower()}_{what}": value for what, value in values.items()})


def node_state(source: Source) -> None:
    source.labeled(kubelet_version="v1.33.1").constants(kube_node_info=1)
    source.constants(kube_node_spec_unschedulable=0)
    for condition, status in (("Ready", "true"), ("MemoryPressure", "false"), ("DiskPressure", "false")):
        source.labeled(condition=condition).states("kube_node_status_condition", "status", CONDITION, status)
    for resource, unit, amount in (("cpu", "core", CORES), ("memory", "byte", NODE_MEMORY), ("pods", "integer", 110)):
        source.labeled(resource=resource, unit=unit).constants(kube_node_status_capacity=amount, kube_node_status_allocatable=amount)


def state_metrics(site: Site, shard: int) -> Page:
    source = new_source("")
    for node in site.nodes[shard :: site.state_shards]:
        node_state(source.labeled(node=node.name))
    for name in site.namespaces[shard :: site.state_shards]:
        source.labeled(namespace=name).constants(kube_namespace_labels=1, kube_namespace_created=1.7e9)
    for workload, pods in site.pods.items():
        if workload.number % site.state_shards == shard:
            namespace = source.labeled(namespace=workload.namespace)
            workload_state(namespace, workload, pods)
            for pod in pods:
                pod_state(namespace, pod, site.settings.outage_at_s)
    return TextPage(source.families)
