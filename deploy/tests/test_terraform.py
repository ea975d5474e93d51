"""Runs deploy/terraform with the real AWS provider, in a network namespace that has only loopback."""

import base64
import json
import os
import shutil
import tempfile
import unittest
from pathlib import Path

from harness import ROOT, TOOLS, Cluster, request, run, wait_for
from namespaces import loopback_only

ROOT_KEY, ROOT_SECRET = "ROOT", "a-secret-for-this-test-only"
AS_ROOT = {"Authorization": "Basic " + base64.b64encode(f"{ROOT_KEY}:{ROOT_SECRET}".encode()).decode()}
SCRAPER = """
resource "aws_prometheus_scraper" "this" {
  alias                = var.alias
  scrape_configuration = "# ${var.alias}\\nscrape_configs: [{job_name: app}]\\n"

  source {
    eks {
      cluster_arn = "arn:aws:eks:us-east-1:000000000000:cluster/lab"
      subnet_ids  = ["subnet-1", "subnet-2"]
    }
  }

  destination {
    amp {
      workspace_arn = aws_prometheus_workspace.this.arn
    }
  }

  tags = {
    team = var.alias
  }
}
"""


class Example(unittest.TestCase):
    def start(self, flags):
        self.enterContext(loopback_only())
        cluster = self.enterContext(Cluster(flags=flags))
        self.url = cluster.urls[0]
        self.folder = cluster.folder / "terraform"
        shutil.copytree(ROOT / "deploy/terraform", self.folder, ignore=shutil.ignore_patterns(".terraform*", "*.tfstate*"))
        mirror = f'provider_installation {{\n  filesystem_mirror {{\n    path = "{TOOLS}/plugins"\n  }}\n}}\n'
        (cluster.folder / "terraformrc").write_text(mirror)
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(cluster.folder),
            "TF_CLI_CONFIG_FILE": str(cluster.folder / "terraformrc"),
            "TF_VAR_endpoint": self.url,
            "CHECKPOINT_DISABLE": "1",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ACCESS_KEY_ID": "any",
            "AWS_SECRET_ACCESS_KEY": "any",
        }
        self.terraform("init")

    def terraform(self, command, *arguments, **options):
        return run("terraform", command, "-no-color", *arguments, cwd=self.folder, env=self.environment, timeout=900, **options)

    def call(self, path, body=None):
        status, text = request(self.url + path, body and json.dumps(body), headers=AS_ROOT)
        if status >= 300:
            raise OSError(f"{path}: {status} {text}")
        return json.loads(text)

    def apply(self, summary, *arguments):
        """Applies, checks that a second plan is empty, and returns the path of the workspace."""
        self.assertIn(summary, self.terraform("apply", "-auto-approve", *arguments).stdout)
        self.assertIn("No changes.", self.terraform("plan", "-detailed-exitcode", *arguments).stdout)
        outputs = {name: output["value"] for name, output in json.loads(self.terraform("output", "-json").stdout).items()}
        path = f"/workspaces/{outputs['workspace_id']}"
        self.assertEqual(outputs["remote_write_url"], f"{self.url}{path}/api/v1/remote_write")
        return path

    def wait_for_definitions(self, path, rules, receivers):
        def loaded_rules():
            return [rule["name"] for group in self.call(f"{path}/api/v1/rules")["data"]["groups"] for rule in group["rules"]]

        wait_for("the rules to load", lambda: loaded_rules() == rules)
        wait_for("the receivers", lambda: [receiver["name"] for receiver in self.call(f"{path}/alertmanager/api/v2/receivers")] == receivers)

    def destroy(self, path):
        self.assertIn("prevent_destroy", self.terraform("destroy", "-auto-approve", check=False).stderr)
        main = self.folder / "main.tf"
        main.write_text(main.read_text().replace("prevent_destroy = true", "prevent_destroy = false"))
        self.assertIn("4 destroyed", self.terraform("destroy", "-auto-approve").stdout)
        self.assertEqual(request(self.url + path, headers=AS_ROOT)[0], 404)

    def test_create_change_and_destroy_with_access_control(self):
        self.start(["--root-access-key", ROOT_KEY, "--root-secret-key", ROOT_SECRET])
        self.terraform("fmt", "-check", "-diff")
        self.call("/access/create-user", {"name": "terraform"})
        self.call("/access/attach-policy", {"holder": {"kind": "user", "name": "terraform"}, "policy": "AmazonPrometheusFullAccess"})
        key = self.call("/access/create-access-key", {"user": "terraform"})["data"]
        self.environment |= {"AWS_ACCESS_KEY_ID": key["accessKeyId"], "AWS_SECRET_ACCESS_KEY": key["secretAccessKey"]}

        path = self.apply("4 added, 0 changed, 0 destroyed")
        configuration = self.call(f"{path}/configuration")["workspaceConfiguration"]
        self.assertEqual(configuration["retentionPeriodInDays"], 30)
        self.assertEqual(configuration["limitsPerLabelSet"], [{"labelSet": {"env": "dev"}, "limits": {"maxSeries": 100000}}])
        self.wait_for_definitions(path, ["job:up:avg", "TargetDown"], ["team"])

        for name, old, new in [("rules.yml", "TargetDown", "TargetLost"), ("alertmanager.yml", ": team\n", ": on-call\n")]:
            (self.folder / name).write_text((self.folder / name).read_text().replace(old, new))
        self.assertEqual(self.apply("0 added, 4 changed, 0 destroyed", "-var=alias=team-b", "-var=retention_days=7"), path)
        workspace = self.call(path)["workspace"]
        self.assertEqual((workspace["alias"], workspace["tags"]), ("team-b", {"team": "team-b"}))
        self.assertEqual(self.call(f"{path}/configuration")["workspaceConfiguration"]["retentionPeriodInDays"], 7)
        self.wait_for_definitions(path, ["job:up:avg", "TargetLost"], ["on-call"])
        self.destroy(path)

    def test_create_and_change_a_scraper(self) -> None:
        sources = Path(self.enterContext(tempfile.TemporaryDirectory())) / "sources.yml"
        sources.write_text("sources:\n  - name: lab\n    networks: [127.0.0.1/32]\n")
        self.start(["--scrape.sources-file", str(sources)])
        (self.folder / "scraper.tf").write_text(SCRAPER)
        path = self.apply("5 added, 0 changed, 0 destroyed")
        [created] = self.call("/scrapers")["scrapers"]
        scraper = f"/scrapers/{created['scraperId']}"

        self.apply("0 added, 2 changed, 0 destroyed", "-var=alias=team-b")
        changed = self.call(scraper)["scraper"]
        self.assertEqual((changed["alias"], changed["tags"], changed["status"]), ("team-b", {"team": "team-b"}, {"statusCode": "ACTIVE"}))
        self.assertTrue(base64.b64decode(changed["scrapeConfiguration"]["configurationBlob"]).startswith(b"# team-b\n"))

        # The provider sleeps for eight minutes after it deletes a scraper, but notices at once that one is gone.
        self.assertEqual(request(self.url + scraper, method="DELETE")[0], 202)
        self.destroy(path)

    def test_create_and_destroy_without_access_control(self):
        self.start([])
        self.destroy(self.apply("4 added, 0 changed, 0 destroyed"))
