#!/usr/bin/env python3
"""Compares a binary with what released versions stored and offered.

    check.py FLOTILLA [RELEASE ...]        (by default every directory beside this file)

The binary must start on the data of each release and give every recorded answer on every node. If the release made a backup, one empty node
must restore it and give the answers marked `restored`.

It must also have every flag, default, command and metric of the last release, unless CHANGELOG.md names it above that release's heading. It
may add fields, flags and metrics. The last line counts the differences, and the exit status is 0 if there are none.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from release import Cluster, Json, ask, releases, unpacked

LAST_COMMIT = "4159e07"
LAST_VERSION = "0.5.0"
CHANGELOG = Path(__file__).resolve().parents[3] / "CHANGELOG.md"


def help_of(binary: str, command: str) -> str:
    return subprocess.run([binary, *command.split(), "--help"], capture_output=True, text=True, check=False).stdout


def words(binary: str, command: str) -> set[str]:
    """Returns the flags and subcommands that the help of a command names."""
    text = help_of(binary, command)
    listed = text.partition("Commands:")[2].partition("\n\n")[0]
    return {*re.findall(r"^\s+(?:-\w, )?(--[\w.-]+)", text, re.MULTILINE), *re.findall(r"^  ([a-z][\w-]+)", listed, re.MULTILINE)}


def defaults(binary: str) -> dict[str, str]:
    """Returns the default of each flag of `serve` whose help gives one."""
    options = re.split(r"^ {2,6}(?:-\w, )?(?=--)", help_of(binary, "serve"), flags=re.MULTILINE)[1:]
    return {re.split(r"[^\w.-]", option)[0]: found[1] for option in options if (found := re.search(r"\[default: (.*)\]", option))}


def is_announced(name: str) -> bool:
    """Returns whether the changelog names a flag, command or metric in a version after the last release."""
    newer, heading, _ = CHANGELOG.read_text(encoding="utf-8").partition(f"\n## {LAST_VERSION}\n")
    return bool(heading and re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w-]|\.\w)", newer))


def interface_changes(binary: str, recorded: Json, metrics: set[str]) -> Iterator[tuple[str, str]]:
    """Yields the name and the change of each flag, command, default and metric of a release that the binary lacks."""
    for command, old in recorded["commands"].items():
        yield from ((word, f"`flotilla {command}` lost {word}") for word in sorted(set(old) - words(binary, command)))
    now = defaults(binary)
    for flag, old in recorded["defaults"].items():
        if now.get(flag) != old:
            yield flag, f"the default of {flag} was {old}, and is {now.get(flag)}"
    yield from ((name, f"metric {name} is gone") for name in recorded["metrics"] if name not in metrics)


def differences_after_restore(binary: str, cluster: Cluster, cases: list[Json]) -> list[str]:
    empty = len(cluster.numbers) + 1
    cluster.start(binary, empty, initial=[empty])
    cluster.until_ready(empty)
    done = cluster.ctl(binary, empty, "backup", "restore", "--wait")
    if done.returncode:
        return [f"the backup is not restored: {done.stderr[-300:]}"]
    return [f"after a restore, {difference}" for difference in cluster.differing_answers(empty, cases)]


def check(binary: str, release: Path) -> tuple[list[str], int]:
    """Returns the differences from one release, and the number of answers that were compared."""
    differences: list[str] = []
    metrics: set[str] = set()
    with unpacked(release) as cluster:
        answers = cluster.recorded["answers"]
        cluster.start(binary, *cluster.numbers)
        cluster.until_ready(*cluster.numbers)
        for number in cluster.numbers:
            differences += cluster.differing_answers(number, answers)
            metrics.update(re.findall(r"^# TYPE (\S+)", ask(cluster.port(number), "/metrics")[1], re.MULTILINE))
        cluster.kill(*cluster.numbers)
        if release.name == LAST_COMMIT:
            changes = interface_changes(binary, cluster.recorded, metrics)
            differences += [f"{change}; the changelog does not say so" for name, change in changes if not is_announced(name)]
        restored = [case for case in answers if case.get("restored")]
        if restored:
            differences += differences_after_restore(binary, cluster, restored)
    return [f"{release.name}: {difference}" for difference in differences], len(answers) * len(cluster.numbers) + len(restored)


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    binary = os.path.abspath(sys.argv[1])
    if not os.path.isfile(binary):
        sys.exit(f"there is no file {binary}")
    results = [check(binary, release) for release in releases(sys.argv[2:])]
    differences = [difference for found, _ in results for difference in found]
    for difference in differences[:30]:
        print(difference)
    print(f"{len(results)} stored clusters, {sum(count for _, count in results)} answers, {len(differences)} differ")
    sys.exit(1 if differences or not results else 0)


if __name__ == "__main__":
    main()
