"""Starts the real Prometheus and `flotilla prometheus` with the same flags. The arguments are both programs and the first of five ports."""

import contextlib
import socket
import subprocess
import sys
import time
from pathlib import Path

PORT = int(sys.argv[3])
COMMANDS = {"prometheus": [sys.argv[1]], "flotilla": [sys.argv[2], "prometheus", f"--rpc.listen-address=127.0.0.1:{PORT + 4}"]}
READY = {"prometheus": "Server is ready to receive", "flotilla": "the node is ready"}
PORTS = {"prometheus": PORT, "flotilla": PORT + 2}


def is_listening(host, port):
    try:
        socket.create_connection((host, port), timeout=5).close()
    except OSError:
        return False
    return True


@contextlib.contextmanager
def running(name, flags):
    """Yields the log if the server has exited, and None once it is ready."""
    Path("prometheus.yml").touch()
    log = Path(f"{name}.log")
    with log.open("w") as output:
        server = subprocess.Popen([*COMMANDS[name], "--config.file=prometheus.yml", f"--storage.tsdb.path={name}", *flags], stderr=output)
    try:
        deadline = time.monotonic() + 120
        while server.poll() is None and READY[name] not in log.read_text():
            assert time.monotonic() < deadline, log.read_text()
            time.sleep(0.05)
        yield None if server.poll() is None else log.read_text()
    finally:
        server.kill()
        server.wait()
