"""What the tests that install the Helm chart share."""

import base64
import json
import unittest

from control_plane import CHART
from harness import query, request, wait_for


class Release(unittest.TestCase):
    """A release named flotilla in `namespace`, with the values in `files` and `values`.

    A subclass for each kind of kubelet provides `plane`, `logs`, `url`, `ctl` and `job_output`.
    """

    scheme = "http"
    context = None

    @classmethod
    def upgrade(cls, *flags, values=None, check=True, wait=True, chart=CHART):
        command = ["helm", "upgrade", "--install", "flotilla", chart, "--namespace", cls.namespace, "--timeout=5m", "--reset-values"]
        command += [f"--values={file}" for file in cls.files] + ["--values=-", *flags] + (["--wait", "--wait-for-jobs"] if wait else [])
        done = cls.plane.run(*command, input=json.dumps(cls.values | (values or {})), check=False)
        if check and (done.returncode != 0 or "PodSecurity" in done.stderr):
            raise AssertionError(f"{done.stderr}\n{cls.logs()}")
        return done

    def kubectl(self, *arguments, **options):
        return self.plane.run("kubectl", "--namespace", self.namespace, *arguments, **options)

    def root(self):
        key = self.plane.secret(self.namespace, "flotilla-root")
        return {"Authorization": "Basic " + base64.b64encode(f"{key['access-key']}:{key['secret-key']}".encode()).decode()}

    def get(self, path):
        status, body = request(self.url() + path, headers=self.root(), context=self.context)
        if status != 200:
            raise OSError(f"{path}: {status} {body}")
        return json.loads(body)

    def workspace(self, name):
        return self.plane.get(self.namespace, "configmaps/flotilla-workspaces")["data"][name]

    def eventually(self, what, condition):
        try:
            return wait_for(what, condition)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.logs()}") from None

    def series(self, expression, workspace="default"):
        options = {"headers": self.root(), "context": self.context}
        return self.eventually(expression, lambda: query(self.url(), expression, self.workspace(workspace), **options))

    def nodes(self):
        return {node["name"]: node for node in json.loads(self.ctl("nodes", "--json"))}

    def assert_refused(self, cause, *flags, job="flotilla-prepare", **options):
        self.assertNotEqual(self.upgrade(*flags, check=False, **options).returncode, 0)
        self.assertIn(cause, self.job_output(job))
