#!/usr/bin/env python3
"""scripts/stage.py TABLE NAME COMMAND... runs a command, and appends its wall and CPU minutes to the file TABLE.

Unlike `time`, it also counts the processes whose parent did not wait for them, such as the nodes of a cluster that a test has killed.
"""

import ctypes
import os
import resource
import signal
import sys
import time

PR_SET_CHILD_SUBREAPER = 36


def run(command: list[str]) -> int:
    """Returns the exit status of a command. Adopts its orphans, and collects those that end before it does."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl")
    # Python ignores SIGPIPE, which the command would inherit.
    child = os.posix_spawnp(command[0], command, os.environ, setsigdef=[signal.SIGPIPE])
    while True:
        pid, status = os.wait()
        if pid == child:
            return os.waitstatus_to_exitcode(status)


def main() -> None:
    table, name, *command = sys.argv[1:]
    print(f"== {name}", flush=True)
    start = time.monotonic()
    status = run(command)
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    with open(table, "a", encoding="utf-8") as file:
        file.write(
            f"{(time.monotonic() - start) / 60:7.1f} {(usage.ru_utime + usage.ru_stime) / 60:7.1f}  {name}{' FAILED' if status else ''}\n"
        )
    sys.exit(1 if status else 0)


if __name__ == "__main__":
    main()
