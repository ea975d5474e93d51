#!/usr/bin/env python3
"""Prints the licences of the Rust crates, the native libraries and the npm packages that the flotilla binary contains."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
LICENSE_FILE = re.compile(r"licen[cs]e|copying|copyright|notice", re.IGNORECASE)
# The licence files of the code that a crate bundles. Its other files of this kind cover code that is not compiled, or are alternatives.
BUNDLED = {
    "librocksdb-sys": ["rocksdb/LICENSE.Apache", "rocksdb/LICENSE.leveldb", "snappy/COPYING"],
    "lz4-sys": ["liblz4/lib/LICENSE"],
    "ring": ["src/polyfill/once_cell/LICENSE-MIT", "third_party/fiat/LICENSE"],
    "tikv-jemalloc-sys": ["jemalloc/COPYING"],
    "zstd-sys": ["zstd/LICENSE"],
}
# The exit status of scripts/npm-ui without Node.js. The binary then has no web UI.
NO_NODE = 3
RULE = "=" * 100


@dataclass
class Package:
    name: str
    version: str
    license: str
    source: str
    directory: Path

    def files(self) -> list[Path]:
        own = sorted(path for path in self.directory.iterdir() if path.is_file() and LICENSE_FILE.match(path.name))
        return own + [self.directory / path for path in BUNDLED.get(self.name, [])]


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def crates() -> Iterator[Package]:
    tree = output("cargo", "tree", "--locked", "--package=node", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = output("rustc", "--print=host-tuple").strip()
    for crate in json.loads(output("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}"))["packages"]:
        name, version = crate["name"], crate["version"]
        if crate["source"] and (name, f"v{version}") in linked:
            yield Package(name, version, crate["license"], f"https://crates.io/crates/{name}", Path(crate["manifest_path"]).parent)


def native_libraries() -> Iterator[Package]:
    """What scripts/rocksdb links statically. The licence files of RocksDB and Snappy come with librocksdb-sys."""
    texts = ROOT / "scripts/licenses"
    prebuilt = "with the prebuilt RocksDB for x86-64"
    yield Package("RocksDB", "as in librocksdb-sys", "Apache-2.0 AND BSD-3-Clause", "https://github.com/facebook/rocksdb", texts)
    yield Package("Snappy", prebuilt, "BSD-3-Clause", "https://github.com/google/snappy", texts)
    yield Package("zlib", prebuilt, "Zlib", "https://zlib.net", texts / "zlib")
    yield Package("libstdc++", prebuilt, "GPL-3.0-or-later WITH GCC-exception-3.1", "https://gcc.gnu.org", texts / "libstdc++")


def npm_packages() -> Iterator[Package]:
    try:
        # The first line is the UI itself.
        directories = output("scripts/npm-ui", "ls", "--omit=dev", "--omit=optional", "--all", "--parseable").splitlines()[1:]
    except subprocess.CalledProcessError as error:
        if error.returncode == NO_NODE:
            return
        raise
    for directory in map(Path, sorted(directories)):
        package = json.loads((directory / "package.json").read_bytes())
        yield Package(package["name"], package["version"], package["license"], f"https://www.npmjs.com/package/{package['name']}", directory)


def main() -> None:
    lines = ["Flotilla contains the following software. The licence files that these packages publish follow the list.", ""]
    users: dict[str, list[str]] = defaultdict(list)
    for package in [*crates(), *native_libraries(), *npm_packages()]:
        lines.append(f"{package.name} {package.version} ({package.license}) {package.source}")
        for path in package.files():
            users[path.read_text("utf-8", "replace").strip()].append(f"{package.name}: {path.relative_to(package.directory)}")
    for text, names in users.items():
        lines += ["", RULE, *names, RULE, "", text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"third_party_licenses.py: {error}")
