"""A real Kubernetes control plane on a private network: etcd, the API server, the controller manager and the scheduler."""

import base64
import contextlib
import json
import os
import ssl

from harness import BINARY, ROOT, Process, request, run, wait_for
from namespaces import SUBNET, Network

CHART = ROOT / "deploy/helm/flotilla"
EXAMPLES = ROOT / "deploy/kubernetes"
ADDRESS = f"{SUBNET}.1"
API_NAME = "kubernetes.default.svc.cluster.local"
ZONES = {"a1": "a", "a2": "a", "b1": "b", "b2": "b", "c1": "c"}
KUBELET_PORT = 10250
SERVICE_NETWORK = "10.98.0.0/24"
# The address of the Service `kubernetes`. Its endpoint is at `ADDRESS`.
API_SERVICE = "10.98.0.1"
CONTROLLERS = [
    *["statefulset", "deployment", "replicaset", "job", "garbagecollector", "disruption", "endpointslice"],
    *["serviceaccount", "serviceaccount-token", "root-ca-cert-publisher", "persistentvolume-binder", "pvc-protection"],
]


class ApiError(OSError):
    def __init__(self, status, body):
        super().__init__(f"{status} {body}")
        self.status = status


class ControlPlane(contextlib.ExitStack):
    """Has the nodes in `ZONES` and some volumes. Pods are scheduled, but only a `Kubelet` runs them."""

    api_server_flags = ()

    def __enter__(self):
        try:
            self.network = self.enter_context(Network())
            self.folder = self.network.folder / "control-plane"
            self._write_credentials()
            self._start()
            self._add_nodes()
        except BaseException:
            self.close()
            raise
        return self

    def _write_credentials(self):
        run(BINARY, "ctl", "certs", "ca", "--dir", self.folder)
        names = [ADDRESS, API_SERVICE, API_NAME, "kubernetes.default.svc"]
        run(BINARY, "ctl", "certs", "node", "server", "--dir", self.folder, "--host", ",".join(names))
        run("openssl", "genrsa", "-out", self.folder / "accounts.key", "2048")
        self.token = os.urandom(16).hex()
        (self.folder / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        self.context = ssl.create_default_context(cafile=self.folder / "ca.crt")
        self.kubeconfig = self.folder / "kubeconfig"
        cluster = {"server": f"https://{ADDRESS}", "certificate-authority": str(self.folder / "ca.crt")}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        self.kubeconfig.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": "test", **config}))
        self.kubeconfig.chmod(0o600)
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder), "KUBECONFIG": str(self.kubeconfig)}

    def _spawn(self, *command):
        return self.enter_context(Process(command, self.folder / f"{command[0]}.log", cwd=self.folder, env=self.environment))

    def _start(self):
        self._spawn("etcd", "--unsafe-no-fsync")
        self.start_api_server()
        common = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        keys = ["--root-ca-file=ca.crt", "--service-account-private-key-file=accounts.key"]
        self._spawn("kube-controller-manager", *common, *keys, f"--controllers={','.join(CONTROLLERS)}")
        self._spawn("kube-scheduler", *common)

    def start_api_server(self):
        """Starts the API server, also after `api_server.stop()`, and waits until it is ready."""
        self.api_server = self._spawn(
            *["kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=0.0.0.0", f"--advertise-address={ADDRESS}"],
            *["--secure-port=443", "--tls-cert-file=server.crt", "--tls-private-key-file=server.key", "--token-auth-file=tokens.csv"],
            *["--authorization-mode=RBAC", f"--service-cluster-ip-range={SERVICE_NETWORK}", f"--service-account-issuer=https://{API_NAME}"],
            *["--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key"],
            "--disable-admission-plugins=TaintNodesByCondition",
            *self.api_server_flags,
        )
        wait_for("the API server", lambda: self.send("GET", "/readyz")[0] == 200, timeout=300)

    def _add_nodes(self):
        capacity = {"cpu": "16", "memory": "64Gi", "pods": "100"}
        status = {"capacity": capacity, "allocatable": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
        status |= {
            "addresses": [{"type": "InternalIP", "address": ADDRESS}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": KUBELET_PORT}},
        }
        for name, zone in ZONES.items():
            labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
            self.call("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
        for number in range(16):
            spec = {"capacity": {"storage": "50Gi"}, "accessModes": ["ReadWriteOnce", "ReadWriteMany"], "hostPath": {"path": "/unused"}}
            self.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"volume-{number}"}, "spec": spec})

    def add_namespace(self, name):
        """Creates a namespace that enforces the Pod Security Standard `restricted`, unless it exists."""
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ["enforce", "warn"]}
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}
        self.run("kubectl", "apply", "--filename=-", input=json.dumps(namespace))
        wait_for("the default service account", lambda: self.get(name, "serviceaccounts/default"))

    def send(self, method, path, body=None):
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        return request(f"https://{ADDRESS}{path}", body and json.dumps(body), method, headers, self.context)

    def call(self, method, path, body=None):
        status, text = self.send(method, path, body)
        if status >= 300:
            raise ApiError(status, text)
        return json.loads(text)

    def get(self, namespace, path):
        return self.call("GET", f"/api/v1/namespaces/{namespace}/{path}")

    def secret(self, namespace, name):
        return {key: base64.b64decode(value).decode() for key, value in self.get(namespace, f"secrets/{name}")["data"].items()}

    def account_token(self, namespace, account, audience=None):
        body = {"spec": {"audiences": [audience] if audience else []}}
        return self.call("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token", body)["status"]["token"]

    def run(self, *command, **options):
        """Runs kubectl or helm as the administrator."""
        return run(*command, env=self.environment, timeout=600, **options)
