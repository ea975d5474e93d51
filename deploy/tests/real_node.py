"""A real Kubernetes of one node: a `ControlPlane` with a kubelet, containerd, kube-proxy and CoreDNS.

The node has its own namespaces and cgroups, cannot write to the host outside the test's folder, and has no route out.
"""

import hashlib
import io
import json
import os
import re
import resource
import tarfile
from pathlib import Path

from control_plane import ADDRESS, SERVICE_NETWORK, ControlPlane
from harness import BINARY, Process, prepare_tools, run, wait_for
from namespaces import remove_cgroup

NAME = "node"
ZONE = "a"
PAUSE_IMAGE = "pause:test"
POD_NETWORK = "10.97.0.0/24"
VOLUMES = 12


class RealNode(ControlPlane):
    """`images` maps the name of each image to the local program that is its entry point."""

    def __init__(self, images):
        super().__init__()
        self.tools = prepare_tools("kubernetes-node")
        self.images = images

    def _write_credentials(self):
        super()._write_credentials()
        run(BINARY, "ctl", "certs", "client", "api-server", "--dir", self.folder)
        self.api_server_flags = ["--kubelet-client-certificate=api-server.crt", "--kubelet-client-key=api-server.key"]
        self.api_server_flags += ["--kubelet-preferred-address-types=InternalIP"]

    def _add_nodes(self):
        run("ip", "route", "add", SERVICE_NETWORK, "dev", "bridge0")
        self.run("kubectl", "create", "clusterrolebinding", "api-server", "--clusterrole=system:kubelet-api-admin", "--user=api-server")
        self._write_configuration()
        os.mkfifo(self.folder / "images-imported")
        self._start_node()
        for name, program in self.images.items():
            self._import(name, program)
        self._import(PAUSE_IMAGE, "/usr/bin/sleep", "infinity")
        with open(self.folder / "images-imported", "w", opener=lambda path, flags: os.open(path, flags | os.O_NONBLOCK)) as pipe:
            pipe.write("\n")
        self._add_volumes()
        self._wait_for("the node", lambda: self.call("GET", f"/api/v1/nodes/{NAME}")["status"]["conditions"][-1]["status"] == "True")

    def _wait_for(self, what, condition):
        wait_for(what, lambda: not self.process.is_running() or condition(), timeout=300)
        if not self.process.is_running():
            logs = [f"--- {path.name}\n{path.read_text(errors='replace')[-1500:]}" for path in sorted(self.folder.glob("*.log"))]
            raise AssertionError("\n".join([f"the node ended while the test waited for {what}", *logs]))

    def _write_configuration(self):
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{self.folder}/containerd.sock",
            "authentication": {"x509": {"clientCAFile": "ca.crt"}},
            "tlsCertFile": "server.crt",
            "tlsPrivateKeyFile": "server.key",
            "clusterDNS": [ADDRESS],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "volumePluginDir": "/var/lib/volume-plugins",
            "failSwapOn": False,
            "protectKernelDefaults": True,
            # Other values need CAP_SYS_RESOURCE.
            "oomScoreAdj": 0,
            "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
            # The disk is the host's, and a deleted image could not be pulled again.
            "evictionHard": {"memory.available": "100Mi"},
            "imageGCHighThresholdPercent": 100,
        }
        proxy = {
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "clientConnection": {"kubeconfig": str(self.kubeconfig)},
            "clusterCIDR": POD_NETWORK,
            # The size of the connection table is a setting of the whole machine.
            "conntrack": {"maxPerCore": 0},
            "oomScoreAdj": 0,
        }
        addresses = {"type": "host-local", "subnet": POD_NETWORK, "routes": [{"dst": SERVICE_NETWORK}, {"dst": f"{ADDRESS}/32"}]}
        network = {"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
        (self.folder / "cni").mkdir()
        for name, content in {"kubelet.json": kubelet, "kube-proxy.json": proxy, "cni/pods.conflist": network}.items():
            (self.folder / name).write_text(json.dumps(content))
        (self.folder / "containerd.toml").write_text(f"""
            version = 3
            imports = []
            disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
            grpc.address = "{self.folder}/containerd.sock"
            [plugins."io.containerd.cri.v1.images"]
            pinned_images.sandbox = "{qualified(PAUSE_IMAGE)}"
            [plugins."io.containerd.cri.v1.runtime"]
            disable_apparmor = true
            restrict_oom_score_adj = true
            cni.bin_dirs = ["{self.tools}/bin/cni"]
            cni.conf_dir = "{self.folder}/cni"
        """)
        (self.folder / "Corefile").write_text(f". {{\n  kubernetes cluster.local {{\n    kubeconfig {self.kubeconfig} test\n  }}\n}}\n")

    def _start_node(self):
        cgroups = [self._add_cgroup(line) for line in Path("/proc/self/cgroup").read_text().splitlines()]
        folders = [self.tools / "bin", self.tools / "kubelet/bin", self.tools / "coredns/bin", os.environ["PATH"]]
        environment = {"PATH": ":".join(map(str, folders)), "NODE_NAME": NAME, "NODE_ADDRESS": ADDRESS}
        environment["NODE_LABELS"] = f"topology.kubernetes.io/zone={ZONE}"
        # The cgroups that a process is in when it creates a cgroup namespace become the roots of that namespace.
        script = 'for cgroup; do echo $$ >"$cgroup/cgroup.procs"; done; exec unshare --cgroup --ipc --uts --pid --mount-proc --kill-child "$0" "$@"'
        command = ["sh", "-ec", script, Path(__file__).with_suffix(".sh"), *cgroups]
        self.process = self.enter_context(Process(command, self.folder / "node.log", cwd=self.folder, env=environment))
        self._wait_for("containerd", lambda: self._ctr("version", check=False).returncode == 0)

    def _add_cgroup(self, line):
        """Creates a child of the cgroup that a line of /proc/self/cgroup names."""
        _, controllers, path = line.split(":", 2)
        parent = Path("/sys/fs/cgroup", controllers.removeprefix("name=") or "unified", path.lstrip("/"))
        cgroup = parent / self.network.folder.name
        cgroup.mkdir()
        self.callback(remove_cgroup, cgroup)
        if controllers == "cpuset":
            for name in ["cpuset.cpus", "cpuset.mems"]:
                (cgroup / name).write_text((parent / name).read_text())
        if "cpu" in controllers.split(","):
            # By default, all pods together would get the share of one process.
            (cgroup / "cpu.shares").write_text("4096")
        return cgroup

    def _ctr(self, *arguments, **options):
        return run(self.tools / "bin/ctr", f"--address={self.folder}/containerd.sock", "--namespace=k8s.io", *arguments, **options)

    def _import(self, image, program, *arguments):
        """Gives containerd an image that has only a program and its libraries."""
        layer, name = io.BytesIO(), Path(image.split(":")[0]).name
        libraries = re.findall(r"(/\S+) \(0x", run("ldd", program, check=False).stdout)
        with tarfile.open(fileobj=layer, mode="w", dereference=True) as files:
            for source, target in [(program, f"/bin/{name}"), *zip(libraries, libraries, strict=True)]:
                files.add(source, target)
        config = {
            "os": "linux",
            "architecture": run("dpkg", "--print-architecture").stdout.strip(),
            "config": {"Entrypoint": [name, *arguments], "Env": ["PATH=/bin"]},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getbuffer()).hexdigest()}"]},
        }
        manifest = [{"RepoTags": [qualified(image)], "Config": "config", "Layers": ["layer"]}]
        members = {"manifest.json": json.dumps(manifest).encode(), "config": json.dumps(config).encode(), "layer": layer.getvalue()}
        with tarfile.open(self.folder / "image.tar", "w") as archive:
            for member, content in members.items():
                header = tarfile.TarInfo(member)
                header.size = len(content)
                archive.addfile(header, io.BytesIO(content))
        self._ctr("images", "import", self.folder / "image.tar")

    def _add_volumes(self):
        """The volumes are `local`, because Kubernetes does not apply `fsGroup` to a `hostPath`."""
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NAME]}
        for number in range(VOLUMES):
            spec = {"capacity": {"storage": "50Gi"}, "accessModes": ["ReadWriteOnce", "ReadWriteMany"]}
            spec["local"] = {"path": f"/var/lib/volume-{number}"}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}
            (self.folder / f"lib/volume-{number}").mkdir()
            self.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"volume-{number}"}, "spec": spec})


def qualified(image):
    """Returns the name under which containerd looks for an image that has no registry in its name."""
    return f"docker.io/{image}" if "/" in image else f"docker.io/library/{image}"
