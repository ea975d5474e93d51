"""Runs a site in child processes. Each has its own copy of the model, and applies the same changes at the same times."""

import asyncio
import contextlib
import math
import multiprocessing
import resource
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from multiprocessing.process import BaseProcess

from launcher import READY_TIMEOUT_S, BenchmarkError, free_address, wait_for

from .api_server import ApiServer
from .model import Node, Site
from .objects import initial_objects, watch_events
from .targets import Ports, Targets, expected_targets

# A target has a listener and a connection from each node, and replaced pods linger.
FILES_PER_TARGET = 5


@dataclass
class RunningSite:
    site: Site
    ports: Ports
    started: float
    processes: list[BaseProcess]

    @property
    def api_url(self) -> str:
        return f"http://127.0.0.1:{self.ports.api}"

    def clock(self) -> float:
        return time.monotonic() - self.started

    def check_running(self) -> None:
        if not all(process.is_alive() for process in self.processes):
            raise BenchmarkError("a process of the generated site has exited")

    def serve_api(self, report_ready: Callable[[], None]) -> None:
        server = ApiServer(self.ports.api)
        for item in initial_objects(self.site, self.ports):
            server.publish("ADDED", item)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        report_ready()
        for change in self.site.changes:
            time.sleep(max(0, change.at_s - self.clock()))
            self.site.apply(change)
            for event in watch_events(self.site, change, self.ports):
                server.publish(*event)
        threading.Event().wait()

    def serve_targets(self, report_ready: Callable[[], None], nodes: list[Node]) -> None:
        async def serve() -> None:
            targets = Targets(self.site, nodes, self.ports, self.clock)
            await targets.start()
            report_ready()
            for change in self.site.changes:
                await asyncio.sleep(change.at_s - self.clock())
                await targets.apply(change)
            await asyncio.Event().wait()

        asyncio.run(serve())


@contextlib.contextmanager
def serving(site: Site) -> Iterator[RunningSite]:
    """Yields once all listeners are open. The caller's `site` stays in its initial state. Enter this before starting threads: it forks."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    ports = Ports(*(int(free_address().rpartition(":")[2]) for _ in range(3)))
    workers = math.ceil(len(expected_targets(site, ports)) * FILES_PER_TARGET / files_max)
    context, running = multiprocessing.get_context("fork"), RunningSite(site, ports, time.monotonic(), [])
    ready = context.Semaphore(0)
    processes = [context.Process(target=running.serve_api, args=(ready.release,))]
    processes += [context.Process(target=running.serve_targets, args=(ready.release, site.nodes[n::workers])) for n in range(workers)]

    def is_ready() -> bool:
        running.check_running()
        return ready.get_value() == len(processes)

    try:
        for process in processes:
            process.start()
            running.processes.append(process)
        if not wait_for(is_ready, READY_TIMEOUT_S):
            raise BenchmarkError(f"the generated site is not ready after {READY_TIMEOUT_S} s")
        yield running
    finally:
        for started in running.processes:
            started.kill()
            started.join()
