"""What tests need from the machine: peers, a browser, data and privileges. Each is set up or probed once, when a test first needs it."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parent
CONFORMANCE = "FLOTILLA_CONFORMANCE"


class UnavailableError(Exception):
    """A requirement is not met. The message is one line that says how to meet it."""


def set_up(script: str) -> Path:
    """Runs a script that prints the path of a program. If it fails, its last message says what to do."""
    last = f"run scripts/{script} to see why it fails"
    with subprocess.Popen([SCRIPTS / script], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, errors="replace") as process:
        assert process.stdout
        assert process.stderr
        for line in process.stderr:
            print(line, end="", file=sys.stderr, flush=True)
            last = line.strip() or last
        program = process.stdout.read().strip()
    if process.returncode != 0:
        raise UnavailableError(last)
    return Path(program)


def probe(command: list[str], advice: str) -> list[str]:
    try:
        subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise UnavailableError(advice) from error
    return []


def version(program: Path) -> str:
    ran = subprocess.run([program, "--version"], capture_output=True, text=True, errors="replace", check=False)
    if ran.returncode != 0:
        raise UnavailableError(f"check why {program} does not run: {' '.join(ran.stderr.split())}")
    return " ".join(ran.stdout.split()[:2])


def pinned(folder: Path) -> list[str]:
    return (folder / "wanted").read_text(encoding="utf-8").split()


def clients() -> list[str]:
    python = set_up("clients")
    debian = python.with_name(".versions").read_text(encoding="utf-8").splitlines()
    # Debian's programs may need a newer C library than this machine has.
    for name in ("prometheus", "victoria-metrics"):
        version(python.with_name(name))
    os.environ |= {"FLOTILLA_CLIENTS": str(python), "AWS_EC2_METADATA_DISABLED": "true"}
    return [*debian, *pinned(python.parents[1]), *pinned(python.with_name("aws").resolve().parents[1])]


def seaweedfs() -> list[str]:
    weed = set_up("seaweedfs")
    os.environ["SEAWEEDFS_PROGRAM"] = str(weed)
    return pinned(weed.parents[1])


def azurite() -> list[str]:
    program = set_up("azurite")
    os.environ["AZURITE_PROGRAM"] = str(program)
    return pinned(program.parents[2])


def chromium() -> list[str]:
    return [version(set_up("chromium"))]


def loop_devices() -> list[str]:
    advice = "run as root, with iproute2, e2fsprogs, TUN and loop devices; scripts/probe-loop-devices shows what is missing"
    return probe([str(SCRIPTS / "probe-loop-devices")], advice)


def user_namespaces() -> list[str]:
    advice = "allow unprivileged user namespaces, on Ubuntu with 'sysctl kernel.apparmor_restrict_unprivileged_userns=0'"
    return probe(["unshare", "--map-root-user", "--mount", "mount", "-t", "tmpfs", "none", "/usr/share"], advice)


class Requirements:
    """The requirements that tests have asked for, with the versions of their peers or the reason why they are not met."""

    def __init__(self) -> None:
        self.conformance = os.environ.pop(CONFORMANCE, "")
        self.versions: dict[str, list[str]] = {}
        self.advice: dict[str, str] = {}
        self._checks: dict[str, Callable[[], list[str]]] = {
            CONFORMANCE: self._conformance,
            "FLOTILLA_CLIENTS": clients,
            "SeaweedFS": seaweedfs,
            "Azurite": azurite,
            "Chromium": chromium,
            "loop devices": loop_devices,
            "user namespaces": user_namespaces,
        }

    def _conformance(self) -> list[str]:
        if not self.conformance:
            raise UnavailableError(f"set {CONFORMANCE} to the directory of the conformance data, which CONTRIBUTING.md describes")
        return []

    def first_missing(self, names: list[str]) -> str | None:
        """Sets up the named requirements in order, and returns the first that is not met."""
        for name in names:
            if name not in self._checks:
                sys.exit(f"a test needs {name!r}; the known requirements are {sorted(self._checks)}")
            if name not in self.versions and name not in self.advice:
                try:
                    self.versions[name] = self._checks[name]()
                except UnavailableError as error:
                    self.advice[name] = str(error)
            if name in self.advice:
                return name
        return None
