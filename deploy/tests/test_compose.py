"""The first commands of a new user: `docker compose up`, `make image` and the download of `make demo`.

Nothing is compiled. In the build image, scripts stand in for conda-forge and for cargo, which delivers the binary under test.
"""

import itertools
import json
import os
import re
import shutil
import sys
import tempfile
import unittest
from pathlib import Path

from engine import BASE_IMAGE, BUILD_IMAGE, Engine
from harness import BINARY, ROOT, request, run
from test_containers import NODES, services

CARGO = """#!/bin/sh
case $1 in
  metadata) echo '{"manifest_path":"/src/node/Cargo.toml","src_path":"/src/node/src/main.rs"}' ;;
  build)
    [ "$(uname -m)" != x86_64 ] || [ -f "$(grep ROCKSDB_LIB_DIR .cargo/local.toml | cut -d "'" -f 2)/librocksdb.a" ] || exit 1
    mkdir -p /target/release && ln -sf /flotilla /target/release/flotilla ;;
  *) exit 1 ;;
esac
"""
ROCKSDB_SOURCES = {
    "micromamba": '#!/bin/sh\nmkdir -p "$5/lib/gcc/a/b" && touch "$5/lib/librocksdb.a" "$5/lib/gcc/a/b/libstdc++.a"\n',
    "cc": '#!/bin/sh\narchive=${0%/*}/${1#*=}\ntouch "$archive" && echo "$archive"\n',
}
TOOLCHAIN = f"""
FROM {BASE_IMAGE}
COPY flotilla /
COPY cargo cc micromamba npm node /usr/local/bin/
RUN ln -s /bin/true /usr/local/bin/apt-get && ln -s /bin/true /usr/local/bin/python3
"""


def write_programs(folder, programs):
    folder.mkdir(parents=True)
    for name, text in programs.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    return folder


def check_out_for_windows(folder):
    """Writes the files of the working tree as Git for Windows checks them out."""
    git = ["git", f"--git-dir={folder}.git", "-c", "core.autocrlf=true"]
    run("git", "init", "--bare", f"{folder}.git")
    folder.mkdir()
    run(*git, f"--work-tree={ROOT}", "add", "--all", cwd=ROOT)
    run(*git, f"--work-tree={folder}", "checkout-index", "--all", cwd=folder)
    return folder


class FirstBuild(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.engine = cls.enterClassContext(Engine())
        cls.clone = check_out_for_windows(cls.engine.folder / "clone")
        programs = {"cargo": CARGO, "npm": "#!/bin/sh\nmkdir -p node_modules\n", "node": "#!/bin/sh\necho 18\n"}
        context = write_programs(cls.engine.folder / "toolchain", programs | ROCKSDB_SOURCES)
        shutil.copy(BINARY, context / "flotilla")
        (context / "Dockerfile").write_text(TOOLCHAIN)
        cls.engine.docker("build", "--tag", BUILD_IMAGE, context)

    def make(self, library, *arguments):
        """Runs make on a host with this C library and without a working cargo."""
        host = Path(self.enterContext(tempfile.TemporaryDirectory())) / "bin"
        write_programs(host, {"getconf": f"#!/bin/sh\necho {library}\n", "cargo": "#!/bin/sh\nexit 1\n"})
        path = f"PATH={host}:{self.engine.environment['PATH']}"
        return self.engine.run("env", path, "make", "--old-file=install", f"CARGO_TARGET_DIR={host}", *arguments, cwd=self.clone).stdout

    def test_one_command_builds_the_image_once_and_waits_for_the_cluster(self):
        builders = [name for name, service in services().items() if "build" in service]
        self.assertEqual(len(builders), 1, "builds that finish together cannot write the same tag")
        # test_containers runs the real programs.
        idle = write_programs(self.engine.folder / "idle", {"idle": "#!/bin/sh\nexec sleep 3600\n"}) / "idle"
        for image in {service["image"] for service in services().values()} - {services()["node1"]["image"]}:
            self.engine.wrap(idle, image)
        self.addCleanup(self.engine.run, "docker-compose", "down", "--volumes", "--timeout=0", cwd=self.clone)
        for attempt in ["first", "again"]:
            with self.subTest(attempt):
                done = self.engine.run("docker-compose", "up", "--wait", cwd=self.clone, timeout=900)
                self.assertNotIn("Pulling", done.stderr)
                self.assertEqual([request(f"{url}/-/ready")[0] for url in NODES.values()], [200] * 3)
                self.assertIn("Watchdog", run(BINARY, "ctl", "rules", "list", "--url", NODES["node1"]).stdout)

    def test_make_image_compiles_on_the_host_only_if_the_binary_will_run_in_the_image(self):
        own = self.engine.docker("run", "--rm", BASE_IMAGE, "getconf", "GNU_LIBC_VERSION").stdout.strip()
        newer = re.sub(r"\d+$", lambda minor: str(int(minor[0]) + 1), own)
        for library, is_on_host in [("glibc 2.9", True), (own, True), (newer, False), ("", False)]:
            with self.subTest(library):
                self.assertEqual("--no-fallback" in self.make(library, "--dry-run", "image"), is_on_host)
        for target, user in [("", "10001:10001"), ("prometheus", "65534:65534")]:
            self.make("glibc 2.39", "image", "IMAGE=made", f"IMAGE_TARGET={target}")
            self.assertEqual(json.loads(self.engine.docker("inspect", "made").stdout)[0]["Config"]["User"], user)
            self.assertIn("flotilla", self.engine.docker("run", "--rm", "--entrypoint=flotilla", "made", "version").stdout)


class RocksDb(unittest.TestCase):
    def test_a_shipped_build_compiles_it_only_on_request_or_on_another_platform(self):
        for case in itertools.product([False, True], repeat=5):
            is_cached, is_online, is_arm, is_requested, is_shipped = case
            with self.subTest(case), tempfile.TemporaryDirectory() as target:
                host = write_programs(Path(target, "bin"), ROCKSDB_SOURCES | {"uname": "#!/bin/sh\necho Linux ${MACHINE:-x86_64}\n"})
                environment = {"PATH": f"{host}:{os.defpath}", "CARGO_TARGET_DIR": target}
                if is_cached:
                    run(ROOT / "scripts/rocksdb", env=environment)
                if not is_online:
                    (host / "micromamba").write_text("#!/bin/sh\nexit 1\n")
                environment |= {"MACHINE": "aarch64" if is_arm else "", "ROCKSDB_COMPILE": "1" if is_requested else ""}
                done = run(ROOT / "scripts/rocksdb", *(["--no-fallback"] if is_shipped else []), env=environment, check=False)
                is_wanted = not is_arm and not is_requested
                is_prebuilt = is_wanted and (is_cached or is_online)
                is_refused = is_shipped and is_wanted and not is_prebuilt
                self.assertEqual(bool(done.stdout), is_prebuilt)
                self.assertEqual(done.returncode, int(is_refused))
                self.assertEqual("compiled from source" in done.stderr, not is_prebuilt and not is_refused)


class Demo(unittest.TestCase):
    def test_node_exporter_comes_from_the_sources_of_a_host_without_a_debian_mirror(self):
        folder, name = Path(self.enterContext(tempfile.TemporaryDirectory())), "prometheus-node-exporter"
        write_programs(folder / "package/usr/bin", {name: "#!/bin/sh\necho from Ubuntu\n"})
        control = f"Package: {name}\nVersion: 1.7.0\nArchitecture: all\nMaintainer: test\nDescription: test\n"
        write_programs(folder / "package/DEBIAN", {"control": control})
        package = folder / "exporter.deb"
        run("dpkg-deb", "--build", folder / "package", package)
        digest = run("sha256sum", package).stdout.split()[0]
        (folder / "Packages").write_text(f"{control}Filename: ./{package.name}\nSize: {package.stat().st_size}\nSHA256: {digest}\n")
        (folder / "sources.list").write_text(f"deb [trusted=yes] file:{folder} ./\ndeb [trusted=yes] file:{folder}/broken ./\n")
        (folder / "apt.conf").write_text(f'Dir::Etc::SourceList "{folder}/sources.list";\nDir::Etc::SourceParts "/dev/null";\n')
        find = f"import demo, os, pathlib; os.execv(demo.find_exporter(pathlib.Path('{folder}/downloads')), ['exporter'])"
        environment = {"PATH": os.defpath, "APT_CONFIG": str(folder / "apt.conf")}
        if shutil.which(name, path=os.defpath):
            self.skipTest(f"{name} is installed")
        self.assertEqual(run(sys.executable, "-B", "-c", find, cwd=ROOT / "scripts", env=environment).stdout, "from Ubuntu\n")
