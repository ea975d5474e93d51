#!/usr/bin/env python3
"""Measures the memory of one node under many large range queries at once, and prints one line of JSON.

The node holds an hour of 613 series per instance. Each query asks for all of them at a 15 s step. A small query and a write are
repeated meanwhile. The exit code is 1 if a request fails, an answer differs, or the peak exceeds --peak-mib.
"""

import argparse
import hashlib
import json
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from launcher import Json, Server, run_main, running, single_node
from sidebyside import HERE

STEP_S = 15
STEPS = 240
TIMEOUT_S = 130


def fetch(url: str, **parameters: object) -> str:
    """Returns the length and digest of a response, or its error."""
    digest, length = hashlib.sha256(), 0
    try:
        with urllib.request.urlopen(f"{url}?{urllib.parse.urlencode(parameters)}", timeout=TIMEOUT_S) as response:
            while chunk := response.read(1 << 20):
                digest.update(chunk)
                length += len(chunk)
    except urllib.error.HTTPError as error:
        return f"error {error.code}: {error.read(300)!r}"
    except OSError as error:
        return f"error: {error}"
    return f"{length} bytes, {digest.hexdigest()[:16]}"


def write(args: argparse.Namespace, api: str, instances: int, start_s: int, steps: int) -> None:
    flags = [f"--profile={HERE / 'node.json'}", f"--instances={instances}", f"--start={start_s}", f"--steps={steps}"]
    subprocess.run([args.tsload, "write", f"--url={api}/write", *flags], check=True, stdout=subprocess.DEVNULL, timeout=TIMEOUT_S)


def measure(args: argparse.Namespace, server: Server, base: str) -> Json:
    api = f"{base}/api/v1"
    # The last half hour is left for the writes during the queries.
    start_s = int(time.time()) // STEP_S * STEP_S - STEPS * STEP_S - 1800
    end_s = start_s + STEPS * STEP_S
    write(args, api, args.instances, start_s, STEPS)
    idle_mib, began = server.memory_mib("VmRSS"), time.monotonic()
    small_answers, small_s, write_s = set(), [], []
    with ThreadPoolExecutor(args.queries) as pool:
        large = {"query": '{instance=~".+"}', "start": start_s, "end": end_s - STEP_S, "step": STEP_S}
        futures = [pool.submit(fetch, f"{api}/query_range", **large) for _ in range(args.queries)]
        for probe in range(1, 1800 // STEP_S):
            before = time.monotonic()
            small_answers.add(fetch(f"{api}/query", query="sum(node_load1)", time=end_s))
            small_s.append(time.monotonic() - before)
            write(args, api, 1, end_s + probe * STEP_S, 1)
            write_s.append(time.monotonic() - before - small_s[-1])
            if all(future.done() for future in futures):
                break
            time.sleep(1)
        answers = {future.result() for future in futures}
    with urllib.request.urlopen(f"{base}/metrics", timeout=TIMEOUT_S) as response:
        lines = response.read().decode().splitlines()
    return {
        "idle_mib": round(idle_mib),
        "peak_mib": round(server.memory_mib("VmHWM")),
        "seconds": round(time.monotonic() - began, 1),
        "restarts": sum(int(line.split()[-1]) for line in lines if line.startswith("flotilla_query_restarts_total")),
        "small_query_ms_max": round(max(small_s) * 1000),
        "write_ms_max": round(max(write_s) * 1000),
        "answers": sorted(answers),
        "small_answers": sorted(small_answers),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("--flotilla", default="flotilla", help="the server")
    add("--tsload", default="tsload", help="the load generator")
    add("--port", type=int, default=19700, help="the HTTP port; RPC uses the next one")
    add("--instances", type=int, default=100)
    add("--queries", type=int, default=20)
    add("--storage-memory", default="512MiB")
    add("--peak-mib", type=int, default=1536, help="the target")
    args = parser.parse_args()
    with running("flotilla", single_node(args.flotilla, f"--storage.memory={args.storage_memory}", port=args.port)) as server:
        result = measure(args, server, f"http://127.0.0.1:{args.port}")
    print(json.dumps(result))
    are_answered = all(len(result[kind]) == 1 and not result[kind][0].startswith("error") for kind in ("answers", "small_answers"))
    return 0 if are_answered and result["peak_mib"] <= args.peak_mib else 1


if __name__ == "__main__":
    run_main(main)
