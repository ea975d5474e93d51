"""Estimates the CPU time of each Rust test by sampling /proc, because nextest reports only wall time."""

import os
import threading
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Self

INTERVAL_SECONDS = 0.5
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


@dataclass
class Process:
    parent: int
    start_ticks: int
    own_ticks: int
    # Of the children that it has waited for.
    children_ticks: int


def processes() -> dict[int, Process]:
    found = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        try:
            # The fields of proc_pid_stat(5) from the third on.
            fields = Path(f"/proc/{name}/stat").read_bytes().rpartition(b")")[2].split()
        except OSError:
            continue
        found[int(name)] = Process(int(fields[1]), int(fields[19]), int(fields[11]) + int(fields[12]), int(fields[13]) + int(fields[14]))
    return found


class Costs:
    """While it is entered, attributes the descendants of this process to the tests that started them."""

    def __init__(self, programs: dict[str, str]) -> None:
        # The names of the test programs, by path.
        self.programs = programs
        # The test and the last sample of a process, by its ID and start time.
        self._seen: dict[tuple[int, int], tuple[str, Process]] = {}
        self._is_over = threading.Event()
        self._sampler = threading.Thread(target=self._sample_until_over)

    def __enter__(self) -> Self:
        self._sampler.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._is_over.set()
        self._sampler.join()

    def seconds(self) -> list[tuple[str, float]]:
        """Returns the tests with their CPU time, costliest first."""
        sampled, waited = Counter[str](), Counter[str]()
        for test, process in self._seen.values():
            sampled[test] += process.own_ticks
            waited[test] = max(waited[test], process.own_ticks + process.children_ticks)
        # Samples miss short processes, and the kernel's sums miss those that nobody waited for. Both are lower bounds.
        return [(test, ticks / TICKS_PER_SECOND) for test, ticks in (sampled | waited).most_common()]

    def _sample_until_over(self) -> None:
        while not self._is_over.wait(INTERVAL_SECONDS):
            tests = {os.getpid(): ""}
            for pid, process in sorted(processes().items(), key=lambda item: (item[1].start_ticks, item[0])):
                key = (pid, process.start_ticks)
                if key in self._seen:
                    tests[pid] = self._seen[key][0]
                elif process.parent in tests:
                    tests[pid] = tests[process.parent] or self._test_of(pid)
                if tests.get(pid):
                    self._seen[key] = (tests[pid], process)

    def _test_of(self, pid: int) -> str:
        """Returns the test that the command line `PROGRAM --exact NAME` runs, or nothing for another one."""
        try:
            words = Path(f"/proc/{pid}/cmdline").read_text(encoding="utf-8", errors="replace").split("\0")
        except OSError:
            return ""
        return f"{self.programs[words[0]]} {words[2]}" if words[0] in self.programs and words[1:2] == ["--exact"] else ""
