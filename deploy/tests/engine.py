"""A private Docker Engine. It has its own network, mounts, processes, socket and data folder, and no way to reach a registry."""

import contextlib
import json
import os
import re
import shutil
import tempfile
import unittest
from pathlib import Path

from harness import ROOT, Process, prepare_tools, run, wait_for
from namespaces import loopback_only, remove_cgroup

_ARGUMENTS = dict(re.findall(r"^ARG (\w+)=(.*)$", (ROOT / "Dockerfile").read_text(), re.MULTILINE))
BASE_IMAGE, BUILD_IMAGE = _ARGUMENTS["BASE_IMAGE"], _ARGUMENTS["BUILD_IMAGE"]


class Engine(contextlib.ExitStack):
    """While the engine is entered, the test is in its network namespace and reaches the published ports. It has `BASE_IMAGE`."""

    def __enter__(self):
        self.tools = prepare_tools("docker-engine")
        with contextlib.ExitStack() as setup:
            setup.enter_context(loopback_only())
            self.folder = Path(setup.enter_context(tempfile.TemporaryDirectory(prefix="flotilla-docker-")))
            setup.callback(self._remove_cgroups)
            # Killing the first process of the engine's namespace ends all containers.
            daemon = setup.enter_context(self._start())
            wait_for("the engine", lambda: not daemon.is_running() or self.docker("info", check=False).returncode == 0)
            if not daemon.is_running():
                raise unittest.SkipTest(f"the Docker Engine does not start here: {daemon.output()[-1000:]}")
            self.docker("import", self.tools / "base.tar", BASE_IMAGE)
            self.push(setup.pop_all())
        return self

    def _start(self):
        host = f"unix://{self.folder}/docker.sock"
        self.environment = {"PATH": f"{self.tools}/bin:{os.environ['PATH']}", "DOCKER_HOST": host, "DOCKER_CONFIG": str(self.folder)}
        (self.folder / "config.json").write_text(json.dumps({"cliPluginsExtraDirs": [f"{self.tools}/bin"]}))
        settings = {"hosts": [host], "data-root": f"{self.folder}/data", "cgroup-parent": f"/{self.folder.name}", "ip6tables": False}
        # The image store of Docker Desktop.
        settings["features"] = {"containerd-snapshotter": True}
        (self.folder / "daemon.json").write_text(json.dumps(settings))
        # The engine and containerd write to /run and /opt, and would use a containerd that they find in /run.
        script = 'mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /opt && dockerd --config-file "$0"'
        command = ["unshare", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-c", script, self.folder / "daemon.json"]
        return Process(command, self.folder / "dockerd.log", env=self.environment)

    def _remove_cgroups(self):
        for pattern in [self.folder.name, f"*/{self.folder.name}"]:
            for top in Path("/sys/fs/cgroup").glob(pattern):
                remove_cgroup(top)

    def run(self, *command, **options):
        return run(*command, env=self.environment, **options)

    def docker(self, *arguments, **options):
        return self.run("docker", *arguments, **options)

    def wrap(self, program, image):
        """Builds an image whose entry point is a local program, in place of the one in a registry."""
        with tempfile.TemporaryDirectory(dir=self.folder) as context:
            shutil.copy(program, Path(context, "program"))
            Path(context, "Dockerfile").write_text(f'FROM {BASE_IMAGE}\nCOPY program /\nENTRYPOINT ["/program"]\n')
            self.docker("build", "--tag", image, context)
