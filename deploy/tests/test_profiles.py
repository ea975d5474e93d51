"""The profiles of the optimized binary, as `go tool pprof` reads them without that binary."""

import os
import tarfile
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import TOOLS, Cluster, query, request, run, wait_for


class Profiles(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster(nodes=3))
        for url in cls.cluster.urls:
            wait_for("the workspace", lambda url=url: query(url, "vector(1)"))
        if "without profilers" in request(f"{cls.cluster.urls[0]}/debug/pprof/heap")[1]:
            raise unittest.SkipTest("needs the optimized binary")
        # Go compiles the tool from its own sources, and downloads nothing.
        environment = os.environ | {"GOTOOLCHAIN": "local", "GOPROXY": "off", "GOCACHE": f"{TOOLS}-go/cache"}
        cls.pprof = run(f"{TOOLS}-go/bin/go", "tool", "-n", "pprof", env=environment).stdout.strip()

    def top(self, source: str | Path) -> str:
        return run(self.pprof, "-top", "-nodefraction=0", source, env={"PPROF_TMPDIR": str(self.cluster.folder)}).stdout

    def test_pprof_names_the_functions_of_a_busy_node_and_no_query_fails(self) -> None:
        done = threading.Event()

        def load() -> None:
            while not done.is_set():
                query(self.cluster.urls[1], "sum_over_time(vector(time())[1d:1s])")

        with ThreadPoolExecutor() as pool:
            loading = pool.submit(load)
            try:
                cpu = self.top(f"{self.cluster.urls[0]}/debug/pprof/profile?seconds=2&node=n2")
            finally:
                done.set()
            loading.result()
        for part in ["Type: cpu", "promql::", "tokio::runtime::"]:
            self.assertIn(part, cpu)
        # The table of the CPU profiler is large enough to be sampled.
        heap = self.top(f"{self.cluster.urls[1]}/debug/pprof/heap")
        self.assertIn("pprof::", heap)
        self.assertNotIn("prof_backtrace", heap)

    def test_only_one_profile_runs_at_a_time(self) -> None:
        command = [self.pprof, "-top", f"{self.cluster.urls[0]}/debug/pprof/profile?seconds=3"]
        with ThreadPoolExecutor() as pool:
            runs = [pool.submit(run, *command, check=False, env={"PPROF_TMPDIR": str(self.cluster.folder)}) for _ in range(2)]
        self.assertEqual(sorted("another profile" in one.result().stderr for one in runs), [False, True])
        self.assertEqual(request(f"{self.cluster.urls[0]}/-/ready")[0], 200)

    def test_a_bundle_has_readable_profiles_of_all_nodes(self) -> None:
        path = self.cluster.folder / "bundle.tar.gz"
        self.cluster.ctl("debug", "bundle", "--seconds=1", f"--output={path}")
        profile = self.cluster.folder / "profile"
        with tarfile.open(path) as archive:
            for node in [1, 2]:
                for name, kind in [("cpu", "cpu"), ("heap", "inuse_space")]:
                    profile.write_bytes(archive.extractfile(f"flotilla-debug/node-{node}/{name}.pb.gz").read())
                    self.assertIn(f"Type: {kind}", self.top(profile))
