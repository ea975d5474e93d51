"""Starts and stops Flotilla nodes and other servers, for the benchmarks and for the tests in deploy/tests.

A spec describes a server. It has the form of an entry in the servers file of sidebyside.py.
"""

import contextlib
import http.client
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NoReturn, Self

READY_TIMEOUT_S = 120
STOP_TIMEOUT_S = 90
PORT_TIMEOUT_S = 10
LOG_LINES_SHOWN = 20
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))

Json = dict[str, Any]

_given_addresses: set[str] = set()


class BenchmarkError(Exception):
    """The benchmark cannot continue. The message is for the user."""


def run_main(main: Callable[[], int | None]) -> NoReturn:
    """Runs the main function of a script, and exits with its result or with the message of its error."""
    # The servers have their own sessions and get no signals from the terminal. Exiting by exception stops them.
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, lambda number, _frame: sys.exit(128 + number))
    try:
        sys.exit(main())
    except (BenchmarkError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"{Path(sys.argv[0]).name}: {error}")


def free_address() -> str:
    """Returns HOST:PORT for a port that is free on 127.0.0.1 and that no earlier call has returned."""
    while True:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            address = f"127.0.0.1:{listener.getsockname()[1]}"
        if address not in _given_addresses:
            _given_addresses.add(address)
            return address


def is_free(url: str) -> bool:
    """Returns whether nothing listens on the port of a URL."""
    address = urllib.parse.urlsplit(url)
    try:
        socket.create_connection((address.hostname, address.port or 80), timeout=2).close()
    except OSError:
        return True
    return False


def is_ready(url: str) -> bool:
    try:
        with OPENER.open(url, timeout=2) as response:
            return bool(response.status == 200)
    except (OSError, http.client.HTTPException):
        return False


def wait_for(condition: Callable[[], bool], seconds: float) -> bool:
    """Returns whether the condition became true in time."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def serve_command(binary: str, data: object, web: str, rpc: str, initial_nodes: Sequence[str]) -> list[str]:
    """Returns the command of one node. `initial_nodes` are the RPC addresses of all nodes, including this one."""
    membership = "--bootstrap" if len(initial_nodes) == 1 else f"--initial-nodes={','.join(initial_nodes)}"
    return [binary, "serve", f"--data={data}", f"--web.listen-address={web}", f"--rpc.listen-address={rpc}", membership]


def flotilla_spec(command: list[str], urls: list[str]) -> Json:
    write, ready = (",".join(url + path for url in urls) for path in ("/api/v1/write", "/-/ready"))
    return {"start": [command], "write": write, "api": f"{urls[0]}/api/v1", "ready": ready}


def single_node(binary: str, *flags: str, port: int | None = None) -> Json:
    """Returns the spec of one node without a supervisor. It uses `port` and the next one, or else free ports."""
    web, rpc = (f"127.0.0.1:{port + offset}" if port else free_address() for offset in (0, 1))
    return flotilla_spec([*serve_command(binary, "{dir}/data", web, rpc, [rpc]), "--log.level=warn", *flags], [f"http://{web}"])


def node_urls(nodes: int, port: int) -> list[str]:
    """Returns the base URLs of the nodes of `local_cluster`."""
    return [f"http://127.0.0.1:{port + 2 * node}" for node in range(nodes)]


def local_cluster(binary: str, nodes: int, port: int, *flags: str) -> Json:
    """Returns the spec of `flotilla up`, which restarts nodes that die. Node N has its data in data/node-N."""
    return flotilla_spec([binary, "up", f"--nodes={nodes}", f"--http-port={port}", "--data={dir}/data", *flags], node_urls(nodes, port))


def read_proc(pid: int, name: str) -> str:
    """Returns a file of /proc/PID, or an empty string if the process has exited."""
    try:
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except OSError:
        return ""


def stat_fields(pid: int) -> list[str]:
    """Returns the fields of /proc/PID/stat that follow the command name."""
    return read_proc(pid, "stat").rpartition(")")[2].split()


def cpu_seconds(pid: int) -> float:
    """Reads the CPU clock of a process, whose ID Linux derives from the PID. A process that has exited counts as 0."""
    try:
        return time.clock_gettime(~pid << 3 | 2)
    except OSError:
        return 0


class Process:
    """A background process in its own session. Its output is appended to `log`, and `options` go to Popen."""

    def __init__(self, command: Iterable[object], log: Path, **options: Any) -> None:
        self.log = log
        words = [str(word) for word in command]
        with log.open("ab") as output:
            self.child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True, **options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def is_running(self) -> bool:
        return self.child.poll() is None

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def signal_group(self, signal_number: signal.Signals) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.child.pid, signal_number)

    def stop(self, signal_number: signal.Signals = signal.SIGKILL) -> int:
        """Sends a signal to the process group, and returns the exit status. Raises TimeoutExpired if the process stays."""
        if self.is_running():
            self.signal_group(signal_number)
        return self.child.wait(STOP_TIMEOUT_S)


class Server:
    """The processes and the data directory of one spec."""

    def __init__(self, spec: Json, directory: Path) -> None:
        self.spec = spec
        self.directory = directory
        self.log = directory / "server.log"
        self.processes: list[Process] = []

    def start(self) -> float:
        """Starts the processes and returns the seconds until the server is ready."""
        for command in self.spec["start"]:
            self.processes.append(Process((word.replace("{dir}", str(self.directory)) for word in command), self.log))
        started = time.monotonic()
        self.wait_ready()
        return time.monotonic() - started

    def wait_ready(self) -> None:
        """Waits until every URL in "ready" answers with 200."""

        def answers(url: str) -> bool:
            self.check_running()
            return is_ready(url)

        for url in self.spec["ready"].split(","):
            if not wait_for(partial(answers, url), READY_TIMEOUT_S):
                raise BenchmarkError(f"{url} is not ready after {READY_TIMEOUT_S} s")

    def check_running(self) -> None:
        for process, command in zip(self.processes, self.spec["start"], strict=True):
            if (status := process.child.poll()) is not None:
                raise BenchmarkError(f"{command[0]} " + (f"exited with status {status}" if status >= 0 else f"got signal {-status}"))

    def stop(self, signal_number: signal.Signals) -> None:
        for process in self.processes:
            process.signal_group(signal_number)
        for process in self.processes:
            try:
                process.child.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.stop()
        self.processes = []

    def node_pid(self, number: int) -> int:
        """Returns the current process of a node of `local_cluster`. The first node has the number 1."""
        return int((self.directory / "data" / f"node-{number}" / "pid").read_text())

    def pids(self) -> list[int]:
        """Returns the processes and all their descendants."""
        children = defaultdict(list)
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            if fields := stat_fields(pid):
                children[int(fields[1])].append(pid)
        found, pending = [], [process.child.pid for process in self.processes]
        while pending:
            found.append(pending.pop())
            pending += children[found[-1]]
        return found

    def is_quiet(self, seconds: float, cpu_share: float) -> bool:
        """Watches the server for that long, and returns whether it used less than that share of a core."""
        cpu_before = self.cpu_seconds()
        time.sleep(seconds)
        return self.cpu_seconds() - cpu_before < seconds * cpu_share

    def cpu_seconds(self) -> float:
        """Returns the user and system time so far."""
        return sum(map(cpu_seconds, self.pids()))

    def written_bytes(self) -> int:
        """Returns the bytes written to disks so far."""
        lines = (line for pid in self.pids() for line in read_proc(pid, "io").splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith("write_bytes"))

    def memory_mib(self, field: str) -> float:
        lines = (line for pid in self.pids() for line in read_proc(pid, "status").splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith(field)) / 1024

    def disk_bytes(self) -> int:
        """Counts allocated blocks, because the length of a sparse or preallocated file is not its cost."""
        return sum(path.stat().st_blocks * 512 for path in self.directory.rglob("*") if path.is_file())

    def log_tail(self) -> str:
        lines = self.log.read_text(errors="replace").splitlines() if self.log.exists() else []
        return "\n".join(lines[-LOG_LINES_SHOWN:]) or "(empty)"


@contextlib.contextmanager
def prepared(name: str, spec: Json, directory: Path | None = None) -> Iterator[Server]:
    """Yields a server that is not started yet, and kills it afterwards. A BenchmarkError gets the end of the server's log.

    Without `directory`, the server has a new one in $TMPDIR, which is removed afterwards.
    """
    # The load would go to whatever listens there. The nodes of an earlier cluster end a moment after their supervisor.
    for url in spec["ready"].split(","):
        if not wait_for(partial(is_free, url), PORT_TIMEOUT_S):
            raise BenchmarkError(f"{name}: {urllib.parse.urlsplit(url).netloc} is already in use")
    server = Server(spec, directory or Path(tempfile.mkdtemp(prefix="flotilla-bench-")))
    server.directory.mkdir(parents=True, exist_ok=True)
    try:
        yield server
    except BenchmarkError as error:
        raise BenchmarkError(f"{error}\nend of the log of {name}:\n{server.log_tail()}") from error
    finally:
        server.stop(signal.SIGKILL)
        if not directory:
            shutil.rmtree(server.directory, ignore_errors=True)


@contextlib.contextmanager
def running(name: str, spec: Json, directory: Path | None = None) -> Iterator[Server]:
    """Like `prepared`, but the server is ready."""
    with prepared(name, spec, directory) as server:
        server.start()
        yield server
