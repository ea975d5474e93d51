"""Samples the resident memory of a server, and kills the server when one of its processes exceeds a limit."""

import contextlib
import signal
import threading
from collections.abc import Iterator

from launcher import BenchmarkError, Server, read_proc

PERIOD_S = 0.5


def limited(command: list[str], limit_mib: int | None) -> list[str]:
    """Returns the command under `ulimit -m`. Flotilla sizes its budgets by that limit, but Linux does not enforce it."""
    return ["bash", "-c", f'ulimit -m {limit_mib * 1024} && exec "$@"', "bash", *command] if limit_mib else command


def peak_mib(pid: int) -> float:
    return sum(int(line.split()[1]) for line in read_proc(pid, "status").splitlines() if line.startswith("VmHWM")) / 1024


@contextlib.contextmanager
def watched(server: Server, limit_mib: int | None) -> Iterator[list[float]]:
    """Yields a growing list of readings of the total in MiB. Raises BenchmarkError at the end if the limit was exceeded."""
    readings: list[float] = []
    excesses: list[float] = []
    done = threading.Event()

    def watch() -> None:
        while not excesses and not done.wait(PERIOD_S):
            readings.append(server.memory_mib("VmRSS"))
            if limit_mib and (peak := max(map(peak_mib, server.pids()))) > limit_mib:
                excesses.append(peak)
                for process in server.processes:
                    process.signal_group(signal.SIGKILL)

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield readings
    finally:
        done.set()
        thread.join()
        if excesses:
            raise BenchmarkError(f"a node used {excesses[0]:.0f} MiB, which exceeds its limit of {limit_mib} MiB")
