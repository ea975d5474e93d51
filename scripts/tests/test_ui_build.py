"""The build of the UI without npm's registry."""

import os
import shutil
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

NODE = Path(__file__).parents[2] / "node"


@unittest.skipUnless(shutil.which("npm"), "needs npm")
class UnreachableRegistry(unittest.TestCase):
    def test_the_error_names_the_cause_and_a_remedy_that_works(self):
        with tempfile.TemporaryDirectory() as folder, socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            subprocess.run(["rustc", "--edition=2024", "build.rs", "-o", f"{folder}/script"], cwd=NODE, check=True)
            environment = {name: value for name, value in os.environ.items() if name != "UI_ASSETS" and "npm_config" not in name.lower()}
            environment |= {
                "OUT_DIR": folder,
                "UI_REQUIRED": "1",
                "npm_config_cache": f"{folder}/cache",
                "npm_config_registry": f"http://127.0.0.1:{closed.getsockname()[1]}",
                "npm_config_noproxy": "127.0.0.1",
                "npm_config_fetch_retries": "0",
            }

            def errors(variables):
                output = subprocess.check_output([f"{folder}/script"], cwd=NODE, env=environment | variables, text=True)
                return " ".join(line for line in output.splitlines() if line.startswith("cargo::error="))

            message = errors({})
            self.assertIn("ECONNREFUSED", message)
            self.assertIn("UI_ASSETS=", message)
            self.assertEqual(errors({"UI_ASSETS": ""}), "")
