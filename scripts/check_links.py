#!/usr/bin/env python3
"""Checks the relative links and anchors of all tracked Markdown files, and the pages of the manual that other tracked files name."""

import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote

ROOT = Path(__file__).resolve().parent.parent
FENCE = re.compile(r"\s*(`{3,}|~{3,})")
HEADING = re.compile(r"#{1,6} +(.+)")
CODE_SPAN = re.compile(r"(`+).+?\1")
LINK = re.compile(r"\]\(([^)\s]+)[^)]*\)")
URL = re.compile(r"\b[a-z][a-z0-9+.-]*://\S+|\bmailto:\S+")
MENTION = re.compile(r"(?<![\w-])docs/[\w/-]+\.md(?:#[\w-]+)?")


def prose(page: Path) -> Iterator[tuple[int, str]]:
    """Yields the lines outside code blocks, with their numbers."""
    opening = ""
    for number, line in enumerate(page.read_text(encoding="utf-8").splitlines(), 1):
        if (fence := FENCE.match(line)) and fence[1].startswith(opening):
            opening = "" if opening else fence[1]
        elif not opening:
            yield number, line


@cache
def anchors(page: Path) -> set[str]:
    """Returns the anchors that GitHub gives to the headings. It numbers a repeated heading from its second occurrence."""
    titles = (LINK.sub("", heading[1]) for _, line in prose(page) if (heading := HEADING.match(line)))
    counts = Counter(re.sub(r"[^\w -]", "", title.strip().lower()).replace(" ", "-") for title in titles)
    return {f"{name}-{index}" if index else name for name, count in counts.items() for index in range(count)}


def references(file: Path) -> Iterator[tuple[int, Path, str]]:
    """Yields the line number, the folder that the target is relative to, and the target of each reference."""
    if file.suffix == ".md":
        for number, line in prose(file):
            for target in LINK.findall(CODE_SPAN.sub("", line)):
                if not URL.match(target):
                    yield number, file.parent, target
    else:
        for number, line in enumerate(file.read_text(encoding="utf-8", errors="replace").split("\n"), 1):
            if "docs/" in line:
                for target in MENTION.findall(URL.sub("", line)):
                    yield number, ROOT, target


def main() -> int:
    names = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True).split("\0")
    files = sorted(ROOT / name for name in names if (ROOT / name).is_file())
    tracked = {*files, *(folder for file in files for folder in file.parents)}
    problems = []
    for file in files:
        for number, folder, target in references(file):
            name, _, anchor = unquote(target).partition("#")
            path = Path(os.path.normpath(folder / name)) if name else file
            if path not in tracked:
                problems.append(f"{file.relative_to(ROOT)}:{number}: {target}: no such tracked file")
            elif anchor and path.suffix == ".md" and anchor not in anchors(path):
                problems.append(f"{file.relative_to(ROOT)}:{number}: {target}: no such heading")
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
