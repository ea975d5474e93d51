"""The number of jobs of a build."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPT = Path(__file__).parents[1] / "build-jobs"
GIB = 1 << 30


def jobs(cores, memory_gib, limits):
    files = {"proc/meminfo": f"MemTotal: {memory_gib << 20} kB\n", "proc/self/cgroup": "0::/slice/unit\n"}
    files |= {f"sys/fs/cgroup/{path}": f"{limit}\n" for path, limit in limits.items()}
    with tempfile.TemporaryDirectory() as root:
        for name, text in files.items():
            Path(root, name).parent.mkdir(parents=True, exist_ok=True)
            Path(root, name).write_text(text, encoding="utf-8")
        # nproc prints this variable if it is set.
        return int(subprocess.check_output([SCRIPT, root], env=os.environ | {"OMP_NUM_THREADS": str(cores)}))


class BuildJobs(unittest.TestCase):
    def test_the_machine_limits_them(self):
        self.assertEqual([jobs(10, 8, {}), jobs(2, 24, {}), jobs(4, 2, {})], [3, 2, 1])

    def test_the_lowest_limit_of_a_control_group_counts(self):
        for path in ["memory.max", "slice/memory.max", "memory/memory.limit_in_bytes"]:
            self.assertEqual(jobs(64, 256, {"slice/unit/memory.max": "max", path: 5 * GIB}), 2, path)
        self.assertEqual(jobs(64, 256, {"slice/unit/memory.max": 10 * GIB, "memory.max": 20 * GIB}), 4)
