"""A stand-in for the kubelet and the cluster's DNS, which runs pods as local processes on the hosts of a `Network`.

It follows a pod's init containers, arguments, environment, volumes, startup and readiness probes, and preStop hook. The root file system
is read-only for the pod's user. Images are replaced by local binaries. Resource limits, liveness probes and network policies are ignored.
"""

import contextlib
import itertools
import os
import re
import shutil
import signal
import threading
import time
import traceback
from pathlib import Path

from control_plane import ADDRESS, API_NAME, ApiError
from harness import BINARY, request
from namespaces import SUBNET

ENTRY_POINTS = {"flotilla": BINARY, "previous/flotilla": os.environ["PREVIOUS_BINARY"], "prom/prometheus": shutil.which("prometheus")}
PAUSE = 0.5


class Stopped(Exception):
    """The pod was deleted, or the test is over."""


class Kubelet(contextlib.AbstractContextManager):
    def __init__(self, plane):
        self.plane = plane
        self.pods = {}
        self.names = {}
        # Pods with these names do not start their containers.
        self.held = set()
        # Pairs of `started`, `ready` or `stopped`, and a pod's name.
        self.events = []
        self.errors = []
        self.closed = threading.Event()
        self._numbers = itertools.count(10)
        self._thread = threading.Thread(target=self._watch)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self.closed.set()
        self._thread.join()
        for pod in self.pods.values():
            pod.join()

    def pod(self, namespace, prefix):
        """Returns the newest pod whose name begins with `prefix`."""
        return [pod for pod in list(self.pods.values()) if pod.namespace == namespace and pod.name.startswith(prefix)][-1]

    def logs(self):
        pods = [pod for pod in list(self.pods.values()) if pod.process]
        return "\n".join([*self.errors, *(f"--- {pod.name} {pod.waiting_for}\n{pod.process.output()[-1500:]}" for pod in pods[-8:])])

    def _watch(self):
        while not self.closed.wait(PAUSE):
            with contextlib.suppress(OSError):
                self._resolve_names()
                listed = {item["metadata"]["uid"]: item for item in self.plane.call("GET", "/api/v1/pods")["items"]}
                for uid, item in listed.items():
                    if uid not in self.pods and "nodeName" in item["spec"]:
                        self.pods[uid] = Pod(self, item, next(self._numbers))
                        self.pods[uid].start()
                for uid, pod in self.pods.items():
                    if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                        pod.deleted.set()

    def _resolve_names(self):
        """Without kube-proxy, the name of a Service resolves to its ready pods."""
        names = {API_NAME: [ADDRESS]}
        for item in self.plane.call("GET", "/apis/discovery.k8s.io/v1/endpointslices")["items"]:
            service = f"{item['metadata']['labels']['kubernetes.io/service-name']}.{item['metadata']['namespace']}.svc"
            for endpoint in item["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    names.setdefault(service, []).extend(endpoint["addresses"])
                    if "hostname" in endpoint:
                        names[f"{endpoint['hostname']}.{service}.cluster.local"] = endpoint["addresses"]
        self.names = names


class Pod(threading.Thread):
    def __init__(self, kubelet, item, number):
        super().__init__(name=item["metadata"]["name"])
        self.kubelet, self.plane, self.spec, self.number = kubelet, kubelet.plane, item["spec"], number
        self.namespace, self.uid = item["metadata"]["namespace"], item["metadata"]["uid"]
        self.path = f"/api/v1/namespaces/{self.namespace}/pods/{self.name}"
        self.address = f"{SUBNET}.{number}"
        (self.container,) = self.spec["containers"]
        self.deleted = threading.Event()
        self.host = self.process = self.pre_stop = self.names = self.waiting_for = None
        self.is_ready = False

    def run(self):
        try:
            with contextlib.suppress(Stopped):
                self._live()
            if not self.kubelet.closed.is_set():
                self._terminate()
        except Exception:  # noqa: BLE001 - the test reports it
            self.kubelet.errors.append(traceback.format_exc())
        finally:
            self.is_ready = False
            if self.host:
                self.host.remove()

    def execute(self, *command):
        """Starts a command in the container, as `kubectl exec` does."""
        return self.host.start(command, self.environment)

    def _tick(self, is_terminating=False):
        if self.kubelet.closed.wait(PAUSE) or (self.deleted.is_set() and not is_terminating):
            raise Stopped
        if self.host and self.names != self.kubelet.names:
            self.names = self.kubelet.names
            self.host.set_names(self.names)

    def _live(self):
        for container in self.spec.get("initContainers", []):
            while self._run_container(container) != 0:
                self._tick()
        while True:
            code = self._run_container(self.container)
            if self.spec["restartPolicy"] == "Never":
                self._report(
                    "Failed" if code else "Succeeded", {"terminated": {"exitCode": code, "message": self.process.output()[-2048:]}}
                )
                while True:
                    self._tick()
            self._report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
            for _ in range(6):
                self._tick()

    def _run_container(self, container):
        while self.name in self.kubelet.held or not self._create(container):
            self._tick()
        arguments = [expand(argument, self.environment) for argument in container["args"]]
        self.process = self.execute("/image/" + Path(container["image"].split(":")[0]).name, *arguments)
        is_main = container is self.container
        if is_main:
            self.kubelet.events.append(("started", self.name))
            self._report("Running", {"running": {}})
        has_started, failures = False, 0
        while self.process.is_running():
            self._tick()
            has_started = has_started or self._probe(container.get("startupProbe"))
            if is_main and has_started:
                failures = 0 if self._probe(container.get("readinessProbe")) else failures + 1
                if self.is_ready != (failures == 0 or (self.is_ready and failures < 20)):
                    self._report("Running", {"running": {}}, not self.is_ready)
        return self.process.stop()

    def _create(self, container):
        """Prepares a host for the container. Returns false while a Secret, a ConfigMap or a key of one is missing."""
        image = container["image"].split(":")[0]
        mounts = {f"/image/{Path(image).name}": (ENTRY_POINTS[image], "ro")}
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        self.environment = {"PATH": "/image", "KUBERNETES_SERVICE_HOST": ADDRESS, "KUBERNETES_SERVICE_PORT": "443"}
        try:
            if self.spec["enableServiceLinks"]:
                for service in self.plane.get(self.namespace, "services")["items"]:
                    self.environment[service["metadata"]["name"].upper().replace("-", "_") + "_SERVICE_HOST"] = service["spec"]["clusterIP"]
            for variable in container.get("env", []):
                if (value := self._variable(variable)) is not None:
                    self.environment[variable["name"]] = value
            for mount in container["volumeMounts"]:
                mounts[mount["mountPath"]] = (self._volume(volumes[mount["name"]]), "ro" if mount.get("readOnly") else "rw")
        except (ApiError, KeyError) as error:
            self.waiting_for = repr(error)
            return False
        if self.host:
            self.host.remove()
        self.host, self.names, self.waiting_for = self.plane.network.host(self.number, mounts), self.kubelet.names, None
        self.host.set_names(self.names)
        return True

    def _data(self, kind, source):
        name = source.get("secretName") or source["name"]
        try:
            return (
                self.plane.secret(self.namespace, name)
                if kind == "secret"
                else self.plane.get(self.namespace, f"configmaps/{name}")["data"]
            )
        except ApiError as error:
            if error.status == 404 and source.get("optional"):
                return None
            raise

    def _field(self, reference):
        return {"metadata.name": self.name, "metadata.namespace": self.namespace, "spec.nodeName": self.spec["nodeName"]}[
            reference["fieldPath"]
        ]

    def _variable(self, variable):
        if "valueFrom" not in variable:
            return expand(variable.get("value", ""), self.environment)
        ((kind, source),) = variable["valueFrom"].items()
        if kind == "fieldRef":
            return self._field(source)
        data = self._data(kind.removesuffix("KeyRef"), source)
        return data and data[source["key"]]

    def _volume(self, volume):
        if claim := volume.get("persistentVolumeClaim"):
            folder = self.plane.network.volume(
                self.plane.get(self.namespace, f"persistentvolumeclaims/{claim['claimName']}")["metadata"]["uid"]
            )
            (folder / "lost+found").mkdir(mode=0o700, exist_ok=True)
            return folder
        folder = self.plane.network.volume(f"{self.uid}-{volume['name']}")
        for source in volume["projected"]["sources"] if "projected" in volume else [volume]:
            for name, content in self._files(source).items():
                (folder / name).write_text(content)
        return folder

    def _files(self, source):
        if token := source.get("serviceAccountToken"):
            return {token["path"]: self.plane.account_token(self.namespace, self.spec["serviceAccountName"], token.get("audience"))}
        if "downwardAPI" in source:
            return {item["path"]: self._field(item["fieldRef"]) for item in source["downwardAPI"]["items"]}
        for kind in ["secret", "configMap"]:
            if kind in source and (data := self._data(kind, source[kind])):
                return {item["path"]: data[item["key"]] for item in source[kind]["items"]} if "items" in source[kind] else data
        return {}

    def _probe(self, probe):
        if not probe:
            return True
        get = probe["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == get["port"])
        try:
            return request(f"http://{self.address}:{port}{get['path']}")[0] == 200
        except OSError:
            return False

    def _report(self, phase, state, is_ready=False):
        if is_ready:
            self.kubelet.events.append(("ready", self.name))
        self.is_ready = is_ready
        container = {"name": self.container["name"], "image": self.container["image"], "imageID": "", "restartCount": 0}
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [condition]}
        status["containerStatuses"] = [container | {"ready": is_ready, "state": state}]
        self._send("PATCH", f"{self.path}/status", {"metadata": {"uid": self.uid}, "status": status})

    def _send(self, method, path, body):
        status, text = self.plane.send(method, path, body)
        if status >= 300 and not self.deleted.is_set():
            self.kubelet.errors.append(f"{method} {path}: {text}")

    def _terminate(self):
        if self.process and self.process.is_running():
            with contextlib.suppress(Stopped):
                if hook := self.container.get("lifecycle"):
                    self.pre_stop = self.execute(*hook["preStop"]["exec"]["command"])
                    while self.pre_stop.is_running() and self.process.is_running():
                        self._tick(is_terminating=True)
            self.kubelet.events.append(("stopped", self.name))
            self.process.stop(signal.SIGTERM)
        self._send("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})


def expand(text, environment):
    return re.sub(r"\$\((\w+)\)", lambda match: environment.get(match[1], match[0]), text)
