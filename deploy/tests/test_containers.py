"""The image and docker-compose.yml. Local programs stand in for the images of other projects, and Grafana does not run."""

import json
import re
import shlex
import shutil
import tempfile
import time
import unittest
from pathlib import Path

import yaml
from engine import Engine
from harness import BINARY, ROOT, query, request, run, wait_for

COMPOSE = ["docker-compose", "--file", ROOT / "docker-compose.yml", "--project-name", "test"]
UP = ["up", "--detach", "--no-build", "--pull=never"]
NODES = {"node1": "http://127.0.0.1:9480", "node2": "http://127.0.0.1:9482", "node3": "http://127.0.0.1:9484"}
MAILBOX = "http://127.0.0.1:8025"
TARGETS = {"node1:9480", "node2:9480", "node3:9480", "agent:9090", "agent-b:9090", "node-exporter:9100"}


def services():
    return json.loads(run(*COMPOSE, "config", "--format", "json").stdout)["services"]


class Files(unittest.TestCase):
    def test_compose_accepts_the_file_and_its_mounts_exist(self):
        self.assertEqual(run(*COMPOSE, "config", "--quiet").stderr, "")
        for name, service in services().items():
            for volume in service.get("volumes", []):
                self.assertTrue(volume["type"] == "volume" or Path(volume["source"]).exists(), f"{name}: {volume}")

    def test_grafana_is_given_the_dashboards_of_the_chart(self):
        grafana = services()["grafana"]
        mounts = {volume["target"]: Path(volume["source"]) for volume in grafana["volumes"]}
        provider = yaml.safe_load((mounts["/etc/grafana/provisioning"] / "dashboards/flotilla.yml").read_text())["providers"][0]
        self.assertEqual(mounts[provider["options"]["path"]], ROOT / "deploy/helm/flotilla/files/dashboards")
        home = Path(grafana["environment"]["GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH"])
        self.assertTrue((mounts[str(home.parent)] / home.name).is_file())

    def test_the_skeleton_has_the_dependencies_and_features_of_the_workspace(self):
        def tree(folder):
            command = ["cargo", "tree", "--locked", "--package", "node", "--edges", "normal,build", "--format", "{p} {f}"]
            return run(*command, cwd=folder).stdout.replace(str(folder), "")

        skeleton = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        run(ROOT / "scripts/cargo-skeleton", skeleton)
        self.assertIn("librocksdb-sys", tree(skeleton))
        self.assertEqual(tree(skeleton), tree(ROOT))
        sources = {path.read_text() for path in skeleton.rglob("*.rs")}
        self.assertEqual(len(sources), 1, "a change of the code must not change the skeleton")


class Containers(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        # This may download packages, which is impossible once the test is in the engine's network namespace.
        cls.licenses = Path(cls.enterClassContext(tempfile.TemporaryDirectory()), "licenses")
        cls.licenses.write_text(run(ROOT / "scripts/third_party_licenses.py").stdout)
        cls.engine = cls.enterClassContext(Engine())
        cls.services = services()
        cls.image = cls.services["node1"]["image"]
        cls.engine.run(ROOT / "scripts/image", BINARY, cls.image, cls.licenses)

    def compose(self, *arguments):
        return self.engine.run(*COMPOSE, *arguments).stdout

    def test_the_image_runs_one_node_as_a_numeric_user_with_ca_certificates(self):
        docker = self.engine.docker
        self.assertEqual(docker("inspect", "--format={{.Config.User}}", self.image).stdout.strip(), "10001:10001")
        options = ["--read-only", "--cap-drop=ALL", "--env=FLOTILLA_AUTH__ENABLED=off"]
        container = docker("run", "--detach", *options, self.image).stdout.strip()
        self.addCleanup(docker, "rm", "--force", "--volumes", container)
        wait_for("the health check", lambda: docker("inspect", "--format={{.State.Health.Status}}", container).stdout.strip() == "healthy")
        docker("exec", container, "grep", "--quiet", "BEGIN CERTIFICATE", "/etc/ssl/certs/ca-certificates.crt")
        for text in ["rocksdb/LICENSE.Apache", "snappy/COPYING", "zlib: LICENSE", "GCC RUNTIME LIBRARY EXCEPTION"]:
            docker("exec", container, "grep", "--quiet", text, "/usr/share/doc/flotilla/THIRD_PARTY_LICENSES")
        with self.subTest("profiles need no writable root"):
            bundle = docker("exec", container, "flotilla", "ctl", "debug", "bundle", "--seconds=1", "--output=/data/bundle.tar.gz", check=False)
            if "without profilers" in bundle.stderr:
                self.skipTest("needs the optimized binary")
            self.assertEqual(bundle.returncode, 0, bundle.stderr)
        self.assertNotIn("CA certificates", docker("logs", container).stderr)
        docker("stop", "--timeout=60", container)
        self.assertEqual(docker("wait", container).stdout.strip(), "0")

    def test_the_image_for_prometheus_scrapes_itself_and_keeps_its_samples_in_a_new_container(self):
        docker = self.engine.docker
        self.engine.run("env", "IMAGE_TARGET=prometheus", ROOT / "scripts/image", BINARY, "replacement", self.licenses)
        (self.engine.folder / "empty.yml").touch()
        without_jobs = [f"--volume={self.engine.folder}/empty.yml:/empty.yml", "--entrypoint=/bin/prometheus", "replacement"]
        for options in (["replacement"], [*without_jobs, "--config.file=/empty.yml", "--storage.tsdb.path=."]):
            container = docker("run", "--detach", "--publish=127.0.0.1:9090:9090", "--volume=history:/prometheus", *options).stdout.strip()
            self.addCleanup(docker, "rm", "--force", container)
            wait_for("readiness", lambda c=container: docker("exec", c, "wget", "-qO-", "localhost:9090/-/ready", check=False).returncode == 0)
            wait_for("a scrape", lambda: query("http://127.0.0.1:9090", "last_over_time(up[1h]) == 1"), 120)
            self.assertEqual(docker("exec", container, "id", "-u").stdout.strip(), "65534")
            docker("stop", "--timeout=60", container)

    def test_the_health_checks_and_reloads_of_prometheus_work_in_its_image(self):
        docker = self.engine.docker
        self.engine.run("env", "IMAGE_TARGET=prometheus", ROOT / "scripts/image", BINARY, "replacement", self.licenses)
        container = docker("run", "--detach", "--publish=127.0.0.1:9090:9090", "replacement").stdout.strip()
        self.addCleanup(docker, "rm", "--force", "--volumes", container)

        def succeeds(command):
            return docker("exec", container, *shlex.split(command), check=False).returncode == 0

        def write(path, text):
            docker("exec", "--interactive", "--user=0", container, "tee", path, input=text)

        wait_for("readiness", lambda: request("http://127.0.0.1:9090/-/ready")[0] == 200)
        checks = ["nc -z localhost {}", "nc -vz -w 2 127.0.0.1 {}", "wget --no-verbose --tries=1 --spider http://localhost:{}/-/healthy"]
        checks += ["/bin/promtool check healthy --url=http://localhost:{}", "promtool check ready --url http://localhost:{}/"]
        checks += ["promtool query instant http://localhost:{} up"]
        for check in checks:
            with self.subTest(check):
                self.assertEqual([succeeds(check.format(port)) for port in [9090, 9091]], [True, False])
        write("/tmp/config", "scrape_configs: [{job_name: a}]")
        write("/tmp/rules", "groups: [{name: a, rules: [{record: a, expr: vector(1)}]}]")
        write("/tmp/test", "{rule_files: [rules], tests: []}")
        write("/tmp/invalid", "unknown: 1")
        for command in ["check config", "check rules", "test rules"]:
            with self.subTest(command):
                valid = command.removeprefix("check ").split()[0]
                self.assertEqual([succeeds(f"promtool {command} /tmp/{name}") for name in [valid, "invalid"]], [True, False])
        commands = ["promtool check healthy", "promtool --version", "promtool check ready --unknown", "promtool tsdb list"]
        self.assertEqual([succeeds(command) for command in commands], [True, True, False, False])
        for number, reload in enumerate(["kill -HUP 1", "kill -s SIGHUP 1", "sh -c 'kill -HUP $(pidof prometheus)'"]):
            with self.subTest(reload):
                write("/etc/prometheus/prometheus.yml", f"scrape_configs: [{{job_name: job{number}}}]")
                self.assertTrue(succeeds(reload))
                wait_for("the new job", lambda job=f"job{number}": job in request("http://127.0.0.1:9090/api/v1/status/config")[1])

    def test_the_image_has_the_licences(self):
        def read(name):
            return self.engine.docker("run", "--rm", "--entrypoint=cat", self.image, f"/usr/share/doc/flotilla/{name}").stdout

        for name in ("LICENSE", "NOTICE"):
            self.assertEqual(read(name), (ROOT / name).read_text())
        licenses = read("THIRD_PARTY_LICENSES")
        for line in ("librocksdb-sys: rocksdb/LICENSE.Apache", "object_store: NOTICE.txt", "react: LICENSE"):
            self.assertIn(line, licenses.splitlines())

    def test_a_binary_for_a_newer_c_library_is_refused(self):
        binary = self.engine.folder / "newer"
        binary.write_bytes(Path("/usr/bin/true").read_bytes().replace(b"GLIBC_2.", b"GLIBC_9."))
        built = self.engine.run(ROOT / "scripts/image", binary, "refused", self.licenses, check=False)
        self.assertNotEqual(built.returncode, 0)
        self.assertRegex(built.stderr, r"\d The binary does not run on the base image")
        self.assertEqual(self.engine.docker("images", "--quiet", "refused").stdout, "")

    def test_compose_collects_alerts_backs_up_and_survives_failures(self):
        self.engine.wrap(shutil.which("prometheus"), self.services["agent"]["image"])
        self.engine.wrap(shutil.which("prometheus-node-exporter"), self.services["node-exporter"]["image"])
        self.engine.wrap(self.engine.tools / "mailpit/bin/mailpit", self.services["mailpit"]["image"])
        self.addCleanup(self.compose, "down", "--volumes", "--timeout=0")
        # The second agent starts late, so that the first is the elected one.
        self.compose(*UP, *(self.services.keys() - {"grafana", "agent-b"}))
        self.wait_for_targets(NODES["node1"], down={"agent-b:9090"})
        self.compose(*UP, "agent-b")
        self.wait_for_targets(NODES["node1"], down=set())
        wait_for("deduplication", lambda: query(NODES["node1"], "flotilla_ha_deduplicated_samples_total > 0"))
        wait_for("the mail of the watchdog", lambda: self.has_mail("Watchdog"))
        wait_for("the recording rule", lambda: len(query(NODES["node2"], "job:up:avg")) == 3)
        self.assertTrue(query(NODES["node3"], "node_memory_MemTotal_bytes"))
        self.check_data_sources()
        self.assertIn("file machine.json", self.compose("exec", "node1", "flotilla", "ctl", "dashboards"))
        self.compose("exec", "node2", "flotilla", "ctl", "backup", "create", "--wait")
        self.compose("exec", "node3", "flotilla", "ctl", "backup", "verify", "--wait")

        self.compose("kill", "node1", "agent")
        self.wait_for_targets(NODES["node2"], down={"node1:9480", "agent:9090"})
        wait_for("the mail about the targets", lambda: self.has_mail("TargetDown"))
        wait_for("the mail of the built-in alert", lambda: self.has_mail("FlotillaNodeDown"), 300)

        self.compose("start", "node1", "agent")
        self.wait_for_targets(NODES["node1"], down=set())

    def wait_for_targets(self, url, down):
        """Waits for a new sample of every target. Each must have one series, whichever agent has sent it."""
        wanted = sorted((target, "0" if target in down else "1") for target in TARGETS)
        expression = f"up and timestamp(up) > {time.time()}"

        def has_all():
            found = sorted((series["metric"]["instance"], series["value"][1]) for series in query(url, expression))
            if found != wanted:
                raise OSError(found)
            return True

        wait_for(f"the targets, with {down} down", has_all, 180)

    def has_mail(self, alert):
        return any(alert in mail["Subject"] for mail in json.loads(request(f"{MAILBOX}/api/v1/messages")[1])["messages"])

    def check_data_sources(self):
        """Each of Grafana's data sources has the metric from which the dashboards list their jobs."""
        sources = yaml.safe_load((ROOT / "deploy/compose/grafana/provisioning/datasources/flotilla.yml").read_text())["datasources"]
        for source in sources:
            command = ["flotilla", "health", f"{source['url']}/api/v1/query?query=1"]
            self.compose("exec", "node1", *command)
            url = re.sub(r"^http://[^/]*", NODES["node1"], source["url"]) + "/api/v1/query?query=flotilla_clock_stamping"
            wait_for(source["name"], lambda url=url: len(json.loads(request(url)[1])["data"]["result"]) == len(NODES))
