"""Serves scrape targets, each with a listener on its own loopback address."""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import cast

from . import exporters
from .exposition import Page
from .model import NODE_EXPORTER, STATE_METRICS, Change, Node, Pod, Site

# A replaced pod answers for this long, so that discovery has time to drop it.
TERMINATION_GRACE_S = 30
CADVISOR_PATH = "/metrics/cadvisor"


@dataclass(frozen=True)
class Ports:
    api: int
    kubelet: int
    pod: int


@dataclass
class Endpoint:
    """The pages of one address, by path. A page is built at its first scrape after a change."""

    builders: dict[str, Callable[[], Page]]
    pages: dict[str, Page] = field(default_factory=dict)
    sockets: set[asyncio.Server | asyncio.BaseTransport] = field(default_factory=set)

    def respond(self, path: str, at_s: float) -> bytes:
        if path not in self.builders:
            return b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
        page = self.pages[path] = self.pages.get(path) or self.builders[path]()
        body = page.render(at_s)
        return f"HTTP/1.1 200 OK\r\nContent-Type: {page.content_type}\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body

    def close(self) -> None:
        for socket in list(self.sockets):
            socket.close()


class Connection(asyncio.Protocol):
    def __init__(self, endpoint: Endpoint, clock: Callable[[], float]) -> None:
        self.endpoint, self.clock = endpoint, clock
        self.received = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.endpoint.sockets.add(transport)

    def connection_lost(self, _error: Exception | None) -> None:
        self.endpoint.sockets.discard(self.transport)

    def data_received(self, data: bytes) -> None:
        *requests, self.received = (self.received + data).split(b"\r\n\r\n")
        for request in requests:
            self.transport.write(self.endpoint.respond(request.split()[1].decode(), self.clock()))


class Targets:
    """The targets on some nodes. `clock` returns the seconds since the start of the site."""

    def __init__(self, site: Site, nodes: list[Node], ports: Ports, clock: Callable[[], float]) -> None:
        self.site, self.nodes, self.ports, self.clock = site, set(nodes), ports, clock
        self.endpoints: dict[Node | Pod, Endpoint] = {}
        self.pods: defaultdict[Node, dict[str, Pod]] = defaultdict(dict)

    async def listen(self, owner: Node | Pod, port: int, builders: dict[str, Callable[[], Page]]) -> None:
        endpoint = self.endpoints[owner] = Endpoint(builders)
        endpoint.sockets.add(await asyncio.get_running_loop().create_server(partial(Connection, endpoint, self.clock), owner.ip, port))

    async def add(self, pod: Pod) -> None:
        self.pods[pod.node][pod.uid] = pod
        if pod.workload == STATE_METRICS:
            await self.listen(pod, self.ports.pod, {"/metrics": partial(exporters.state_metrics, self.site, pod.replica)})
        elif pod.workload.monitor and not pod.has_crashed:
            exporter = exporters.node_exporter if pod.workload == NODE_EXPORTER else exporters.service
            await self.listen(pod, self.ports.pod, {"/metrics": partial(exporter, pod)})

    async def start(self) -> None:
        for node in self.nodes:
            pods = self.pods[node].values()
            builders = {"/metrics": exporters.kubelet, CADVISOR_PATH: exporters.cadvisor}
            await self.listen(node, self.ports.kubelet, {path: partial(builder, node, pods) for path, builder in builders.items()})
        for pod in self.site.all_pods():
            if pod.node in self.nodes:
                await self.add(pod)

    async def apply(self, change: Change) -> None:
        self.site.apply(change)
        old = change.old
        for owner in (old.node, self.site.pods[STATE_METRICS][old.workload.number % self.site.state_shards]):
            if owner in self.endpoints:
                self.endpoints[owner].pages.clear()
        if endpoint := self.endpoints.pop(old, None):
            asyncio.get_running_loop().call_later(0 if change.new.has_crashed else TERMINATION_GRACE_S, endpoint.close)
        if old.node in self.nodes:
            del self.pods[old.node][old.uid]
            await self.add(change.new)


def expected_targets(site: Site, ports: Ports) -> dict[tuple[str, str], bool]:
    """Returns whether each target is up, by its labels `instance` and `metrics_path`."""
    kubelets = {(f"{node.ip}:{ports.kubelet}", path): True for node in site.nodes for path in ("/metrics", CADVISOR_PATH)}
    return kubelets | {(f"{pod.ip}:{ports.pod}", ""): not pod.has_crashed for pod in site.all_pods() if pod.workload.monitor}
