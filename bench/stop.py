#!/usr/bin/env python3
"""Stops a node directly after a write to each of its series, and prints one line of JSON.

The exit code is 1 if the stop takes longer than the promised 30 s, or a sample is missing after the next start.
"""

import argparse
import json
import signal
import struct
import time
from concurrent.futures import ThreadPoolExecutor

from backup import post, varint
from dashboards_cost import WRITE_HEADERS, encode_labels, field, snappy_literal
from launcher import BenchmarkError, Server, run_main, running, single_node

STOP_S_MAX = 30
SERIES_PER_POD = 2000


def write_round(server: Server, pods: int) -> None:
    sample = field(2, b"\x09" + struct.pack("<d", 1) + b"\x10" + varint(int(1000 * time.time())))
    labels = (encode_labels(__name__=f"metric_{n // 20}", code=str(n % 20), job="app", pod="pod-######") for n in range(SERIES_PER_POD))
    request = snappy_literal(b"".join(field(1, one + sample) for one in labels))

    def send(pod: int) -> None:
        post(server.spec["write"], request.replace(b"pod-######", b"pod-%06d" % pod), WRITE_HEADERS)

    with ThreadPoolExecutor(4) as senders:
        list(senders.map(send, range(pods)))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("flotilla", help="the binary")
    parser.add_argument("--series", type=int, default=10_000_000, help="active series (default: %(default)s)")
    parser.add_argument("--shards", type=int, default=12, help="shards of the workspace (default: %(default)s)")
    args = parser.parse_args()
    pods = args.series // SERIES_PER_POD
    with running("flotilla", single_node(args.flotilla, f"--cluster.initial-shards={args.shards}", "--self-metrics.interval=0")) as server:
        write_round(server, pods)
        write_round(server, pods)
        started = time.monotonic()
        status = server.processes.pop().stop(signal.SIGTERM)
        stop_s = time.monotonic() - started
        start_s = server.start()
        answer = post(f"{server.spec['api']}/query", b"query=sum(count_over_time(metric_7[1h]))", {})
        counted = json.loads(answer)["data"]["result"][0]["value"][1]
        if status != 0 or float(counted) != 2 * 20 * pods:
            raise BenchmarkError(f"the node exited with status {status}, and has {counted} samples of metric_7")
    print(json.dumps({"stop_seconds": round(stop_s, 1), "start_seconds": round(start_s, 1)}))
    return int(stop_s > STOP_S_MAX)


if __name__ == "__main__":
    run_main(main)
