"""A private network with hosts on it, made of Linux namespaces. Nothing in it has a route to the outside or a name server."""

import contextlib
import ctypes
import os
import shutil
import tempfile
import unittest
from pathlib import Path

from harness import Process, run, wait_for

CLONE_NEWNET = 0x40000000
# The user of the image.
USER = 10001
SUBNET = "10.99.0"

_libc = ctypes.CDLL(None, use_errno=True)


@contextlib.contextmanager
def loopback_only():
    """Moves this thread, and the threads and processes that it starts, to a new network namespace. Skips the test if it cannot."""
    if missing := [tool for tool in ["ip", "ss", "unshare", "nsenter"] if not shutil.which(tool)]:
        raise unittest.SkipTest(f"needs {', '.join(missing)}")
    with open("/proc/thread-self/ns/net") as original:
        if _libc.unshare(CLONE_NEWNET) != 0:
            raise unittest.SkipTest(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
        try:
            run("ip", "link", "set", "lo", "up")
            yield
        finally:
            if _libc.setns(original.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "cannot return to the original network namespace")


def remove_cgroup(top):
    """Removes a cgroup and its descendants, once their processes have ended."""

    def is_removed():
        for folder, _, _ in os.walk(top, topdown=False):
            os.rmdir(folder)
        return True

    wait_for(f"the processes in {top} to end", is_removed)


class Network(contextlib.ExitStack):
    """A bridge in a new network namespace. While the network is entered, the test is on it too, at the address `SUBNET.1`."""

    def __enter__(self):
        with contextlib.ExitStack() as setup:
            setup.enter_context(loopback_only())
            self.folder = Path(setup.enter_context(tempfile.TemporaryDirectory(prefix="flotilla-network-")))
            for probe in ["ip link add bridge0 type bridge", "ip link add probe0 type veth peer probe1", "unshare --mount true"]:
                if (done := run(*probe.split(), check=False)).returncode != 0:
                    raise unittest.SkipTest(f"{probe}: {done.stderr.strip()}")
            run("ip", "address", "add", f"{SUBNET}.1/24", "dev", "bridge0")
            # Without an address of its own, a bridge takes that of a port, and changes it when the port goes.
            run("ip", "link", "set", "bridge0", "address", "02:00:00:00:00:01", "up")
            self.push(setup.pop_all())
        return self

    def volume(self, name):
        """Returns a folder that belongs to `USER`, the same one for the same name."""
        path = self.folder / "volumes" / name
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, USER, USER)
        return path

    def host(self, number, mounts):
        """Creates a host at the address `SUBNET.number`. `mounts` maps its paths to pairs of a local path and `ro` or `rw`."""
        host = Host(Path(tempfile.mkdtemp(dir=self.folder)), number)
        self.callback(host.remove)
        host.create(mounts)
        return host


class Host:
    """Network and mount namespaces with a root folder of their own, like a container. Names come from its hosts file only."""

    def __init__(self, folder, number):
        self.folder = folder
        self.root = folder / "root"
        self.number = number
        self.address = f"{SUBNET}.{number}"
        self.processes = []
        self.link = None

    def create(self, mounts):
        (self.root / "etc").mkdir(parents=True)
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        self.set_names({})
        holder = Process(["unshare", "--net", "--mount", "sh", "-c", "echo ready; exec sleep 3600"], self.folder / "holder.log")
        self.processes.append(holder)
        wait_for("the namespaces of a host", lambda: "ready" in holder.output())
        self.enter = ["nsenter", "--target", holder.child.pid, "--net", "--mount"]
        # The MAC address follows from the IP address, so that neighbor caches stay valid when another host takes the address.
        peer = ["peer", "eth0", "address", f"02:00:00:00:00:{self.number:02x}", "netns", holder.child.pid]
        run("ip", "link", "add", f"host{self.number}", "master", "bridge0", "up", "type", "veth", *peer)
        self.link = f"host{self.number}"
        run(*self.enter, "ip", "-batch", "-", input=f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up\n")
        system = {path: (path, "ro") for path in ["/usr", "/lib", "/lib64", "/dev", "/proc", "/sys"] if os.path.exists(path)}
        for inside, (source, mode) in sorted((system | mounts).items()):
            target = self.root / inside.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir(exist_ok=True) if Path(source).is_dir() else target.touch()
            run(*self.enter, "mount", "-o", f"bind,{mode}", source, target)

    def set_names(self, names):
        """Replaces the hosts file. `names` maps each name to a list of addresses."""
        lines = [f"{address} {name}\n" for name, addresses in ({"localhost": ["127.0.0.1"]} | names).items() for address in addresses]
        (self.root / "etc/hosts.new").write_text("".join(lines))
        (self.root / "etc/hosts.new").replace(self.root / "etc/hosts")

    def start(self, command, environment=None):
        """Starts a command as `USER`, with only these environment variables."""
        variables = [f"{name}={value}" for name, value in (environment or {}).items()]
        jail = ["chroot", f"--userspec={USER}:{USER}", self.root, "/usr/bin/env", "-i", *variables]
        process = Process([*self.enter, *jail, *command], self.folder / f"{len(self.processes)}.log")
        self.processes.append(process)
        return process

    def peers(self, port):
        """Returns the addresses of the hosts to whose `port` this one has established connections, once for each connection."""
        lines = run(*self.enter, "ss", "-Htn4", "state", "established", f"dport = :{port}").stdout.splitlines()
        return [line.split()[3].split(":")[0] for line in lines]

    def remove(self):
        """Disconnects the host before it kills its processes, so that its peers see silence instead of closed connections."""
        if self.link:
            run("ip", "link", "delete", self.link)
            self.link = None
        for process in reversed(self.processes):
            process.stop()
