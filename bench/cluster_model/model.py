"""The nodes, workloads and pods of a site, and their changes over time. The same settings give the same site."""

import hashlib
import itertools
import math
import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import IPv4Address

REPLICAS = 5
PODS_PER_NODE = 30
DEPLOYMENTS_PER_NAMESPACE = 30
# This keeps the response of a kube-state-metrics shard below the default body size limit.
PODS_PER_STATE_SHARD = 3000
OUTAGE_NODE_SHARE = 0.02
SHARED_NAMESPACE = "shared"
FIRST_NODE_IP = IPv4Address("127.1.0.1")
FIRST_POD_IP = IPv4Address("127.64.0.1")
# The age of the initial nodes and pods.
INITIAL_AGE_S = 86_400


@dataclass(frozen=True)
class Settings:
    """Times are seconds since the start. `pods` does not count the exporters, and `monitors` are those of the shared namespace."""

    pods: int
    monitors: int
    seed: int
    interval_s: int
    replaced_share_per_hour: float
    outage_at_s: float
    end_s: float


@dataclass(frozen=True)
class Node:
    number: int
    name: str
    ip: str


@dataclass(frozen=True)
class Workload:
    """A controller with a service of the same name. The monitor named `monitor`, if any, selects the service."""

    number: int
    name: str
    namespace: str
    monitor: str
    kind: str = "Deployment"


NODE_EXPORTER = Workload(0, "node-exporter", "monitoring", "node-exporter", "DaemonSet")
STATE_METRICS = Workload(0, "kube-state-metrics", "monitoring", "kube-state-metrics", "StatefulSet")


@dataclass(frozen=True)
class Pod:
    """`replica` is the position in the workload, which a replacement keeps. `owner` is the name of the ReplicaSet or other controller."""

    workload: Workload
    replica: int
    owner: str
    name: str
    uid: str
    ip: str
    node: Node
    born_s: float
    has_crashed: bool = False

    @property
    def owner_kind(self) -> str:
        return "ReplicaSet" if self.workload.kind == "Deployment" else self.workload.kind

    @property
    def image(self) -> str:
        return f"registry.example/{self.workload.name}:{self.owner[-7:]}"


@dataclass(frozen=True)
class Change:
    """A rollout replaces a pod, or the pod crashes and keeps its name."""

    at_s: float
    old: Pod
    new: Pod


class Site:
    """The initial state of a site, and all its changes in the order of time. `apply` advances the state."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.dice = random.Random(settings.seed)
        self.addresses = (str(FIRST_POD_IP + number) for number in itertools.count())
        self.nodes = [Node(n, f"node-{n}", str(FIRST_NODE_IP + n)) for n in range(math.ceil(settings.pods / PODS_PER_NODE))]
        self.state_shards = math.ceil(settings.pods / PODS_PER_STATE_SHARD)
        self.pods: dict[Workload, list[Pod]] = {}
        places = self.dice.sample(range(settings.pods), settings.pods)
        for number, place in enumerate(places):
            workload = self.deployment(number // REPLICAS)
            self.pods.setdefault(workload, []).append(self.new_pod(workload, number % REPLICAS, self.nodes[place % len(self.nodes)]))
        deployments = list(self.pods)
        # The first deployment is scraped, so the outage always includes a target.
        failing = {self.nodes[place % len(self.nodes)] for place in places[: math.ceil(len(self.nodes) * OUTAGE_NODE_SHARE)]}
        self.crashing = [pod for pods in self.pods.values() for pod in pods if pod.node in failing]
        self.pods[NODE_EXPORTER] = [replace(self.new_pod(NODE_EXPORTER, node.number, node), ip=node.ip) for node in self.nodes]
        self.pods[STATE_METRICS] = [self.new_pod(STATE_METRICS, shard, self.nodes[shard]) for shard in range(self.state_shards)]
        self.namespaces = sorted({workload.namespace for workload in self.pods} | {"kube-system"})
        crashes = [Change(settings.outage_at_s, pod, replace(pod, has_crashed=True)) for pod in self.crashing]
        self.changes = sorted([*crashes, *self.rollouts(deployments, failing)], key=lambda change: change.at_s)

    def deployment(self, number: int) -> Workload:
        """In the shared namespace, each service has its own monitor. In the others, one monitor selects every third service."""
        name = f"app-{number}"
        if number < self.settings.monitors:
            return Workload(number, name, SHARED_NAMESPACE, name)
        return Workload(number, name, f"team-{number // DEPLOYMENTS_PER_NAMESPACE}", "" if number % 3 else "services")

    def new_pod(self, workload: Workload, replica: int, node: Node, revision: int = 0, born_s: float = -INITIAL_AGE_S) -> Pod:
        template = hashlib.sha256(f"{self.settings.seed}/{workload.name}/{revision}".encode()).hexdigest()[:10]
        owner = f"{workload.name}-{template}" if workload.kind == "Deployment" else workload.name
        digits = self.dice.randbytes(16).hex()
        uid = "-".join((digits[:8], digits[8:12], digits[12:16], digits[16:20], digits[20:]))
        return Pod(workload, replica, owner, f"{owner}-{digits[:4]}{replica:x}", uid, next(self.addresses), node, born_s)

    def rollouts(self, deployments: list[Workload], failing: set[Node]) -> Iterator[Change]:
        """Replaces the pods of one deployment after another at a steady rate. The pods of failing nodes stay."""
        order = self.dice.sample(deployments, len(deployments))
        pods = [pod for workload in order for pod in self.pods[workload] if pod.node not in failing]
        per_second = self.settings.pods * self.settings.replaced_share_per_hour / 3600
        for number in range(int(self.settings.end_s * per_second) if pods else 0):
            rounds, position = divmod(number, len(pods))
            old, at_s = pods[position], (number + 1) / per_second
            pods[position] = self.new_pod(old.workload, old.replica, old.node, rounds + 1, at_s)
            yield Change(at_s, old, pods[position])

    def all_pods(self) -> Iterator[Pod]:
        return itertools.chain.from_iterable(self.pods.values())

    def apply(self, change: Change) -> None:
        self.pods[change.new.workload][change.new.replica] = change.new
