"""Stands in for the kubelets of three machines, a storage driver and the cluster's DNS server.

It runs the pods that the real scheduler has placed, and reports their states to the real API server.
"""

import itertools
import json
import os
import signal
import threading
import time
import traceback
from datetime import UTC, datetime

import httpx

from tests.integration.kubernetes.control_plane import NAMESPACE
from tests.integration.kubernetes.sandbox import OBJECTS, Sandbox
from tests.integration.machines.machines import run

MACHINES = ("machine-a", "machine-b", "machine-c")
DOMAIN = f"{NAMESPACE}.svc.cluster.local"
STEP_S, RESTART_S = 0.4, 2.0


def now():
    return f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"


def in_background(work):
    """Run `work` in a thread whose failure ends the test."""

    def supervised():
        try:
            work()
        except BaseException:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=supervised, daemon=True).start()


def steps():
    """Yield forever, with a pause in between."""
    while not threading.Event().wait(STEP_S):
        yield


class Kubelet:
    """`images` has a folder for each image that can be pulled, and `dns` receives the names of the Services' pods.

    Attributes:
        failures: The containers that have exited by themselves or with an error, or had to be killed.
    """

    def __init__(self, kube, folder, images, dns):
        self._kube, self._folder, self._images, self._dns = kube, folder, images, dns
        self._pods, self._numbers, self._dead = {}, itertools.count(10), set()
        self._started, self._sandboxes, self.failures = set(), {}, []
        self._probes = httpx.Client(trust_env=False, limits=httpx.Limits(max_keepalive_connections=0))
        for machine in MACHINES:
            labels = {
                "kubernetes.io/hostname": machine,
                "topology.kubernetes.io/zone": machine.replace("machine", "zone"),
            }
            status = {"capacity": {"cpu": "8", "memory": "32Gi", "pods": "30"}}
            kube.create("/api/v1/nodes", {"metadata": {"name": machine, "labels": labels}, "status": status})
        in_background(self._follow)

    def sandbox(self, name):
        return self._sandboxes[name]

    def execute(self, name, words):
        sandbox = self._sandboxes[name]
        return sandbox.execute(self._images[sandbox.container["image"]], words)

    def cut_power(self, machine):
        """End a machine's pods without a packet that says so. They stay in DNS, and cannot be deleted."""
        self._kube.run(f"kubectl cordon {machine}")
        self._dead.add(machine)

    def restore_power(self, machine):
        self._dead.remove(machine)
        self._kube.run(f"kubectl uncordon {machine}")

    def _follow(self):
        for _ in steps():
            self._pods = {pod["metadata"]["uid"]: pod for pod in self._kube.get(f"{OBJECTS}/pods")["items"]}
            for uid, pod in self._pods.items():
                if pod["spec"].get("nodeName") and uid not in self._started:
                    self._started.add(uid)
                    in_background(lambda pod=pod: self._run(pod))
            if any(not pod["spec"].get("nodeName") for pod in self._pods.values()):
                self._provision()
            self._publish()

    def _provision(self):
        for claim in self._kube.get(f"{OBJECTS}/persistentvolumeclaims")["items"]:
            if not claim["spec"].get("volumeName"):
                spec = {
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "hostPath": {"path": "/unused"},
                    "claimRef": {field: claim["metadata"][field] for field in ("name", "namespace", "uid")},
                }
                volume = {"metadata": {"name": claim["metadata"]["uid"]}, "spec": spec}
                assert self._kube.http.post("/api/v1/persistentvolumes", json=volume).status_code in (201, 409)

    def _publish(self):
        records = {}
        for each in self._kube.get(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")["items"]:
            for endpoint in each["endpoints"] or ():
                if endpoint["conditions"]["ready"] and "hostname" in endpoint:
                    name = f"{endpoint['hostname']}.{each['metadata']['labels']['kubernetes.io/service-name']}.{DOMAIN}"
                    records[name] = " ".join([records.get(name, ""), *endpoint["addresses"]])
        self._dns.update(records)
        for name in [name for name in self._dns if ".quorate." in name and name not in records]:
            del self._dns[name]

    def _run(self, pod):
        """Run one pod until it has completed or is deleted."""
        sandbox = self._sandboxes[pod["metadata"]["name"]] = Sandbox(self._kube, self._folder, pod, next(self._numbers))
        status, image = Status(self._kube, pod, sandbox), self._images.get(sandbox.container["image"])
        while not self._deletion(pod):
            if image is None:
                status.report("Pending", {"waiting": {"reason": "ImagePullBackOff"}})
                next(steps())
                continue
            sandbox.start(image)
            exit_status = self._supervise(pod, sandbox, status)
            if exit_status is None:
                self._await_power(pod, sandbox, status)
            elif pod["spec"]["restartPolicy"] == "Never":
                status.report("Failed" if exit_status else "Succeeded", {"terminated": {"exitCode": exit_status}})
                break
            elif exit_status or not self._deletion(pod):
                self.failures.append(f"{sandbox.name} exited with status {exit_status}")
                status.report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
                threading.Event().wait(RESTART_S)
        sandbox.remove()
        if self._deletion(pod):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
            self._kube.http.request("DELETE", f"{OBJECTS}/pods/{sandbox.name}", json=options)

    def _deletion(self, pod):
        """Return the metadata of a pod that is being deleted, or None."""
        metadata = self._pods.get(pod["metadata"]["uid"], {"metadata": {"deletionGracePeriodSeconds": 0}})["metadata"]
        return metadata if "deletionGracePeriodSeconds" in metadata else None

    def _supervise(self, pod, sandbox, status):
        """Probe the container until it exits, and return its exit status, or None if its machine has died."""
        running, kill_at_s = {"running": {"startedAt": now()}}, None
        has_probes = "startupProbe" in sandbox.container
        has_started = False
        status.report("Running", running)
        for _ in steps():
            if pod["spec"]["nodeName"] in self._dead:
                return None
            if (exit_status := sandbox.exit_status()) is not None:
                return exit_status
            if kill_at_s is None and (deletion := self._deletion(pod)) and has_started >= has_probes:
                sandbox.signal(signal.SIGTERM)
                kill_at_s = time.monotonic() + deletion["deletionGracePeriodSeconds"]
            if kill_at_s is not None and time.monotonic() > kill_at_s:
                sandbox.signal(signal.SIGKILL)
            if has_probes:
                has_started = has_started or sandbox.passes("startupProbe", self._probes)
                status.report(
                    "Running", running, is_ready=has_started and sandbox.passes("readinessProbe", self._probes)
                )

    def _await_power(self, pod, sandbox, status):
        run(f"ip link set {sandbox.link} nomaster")
        sandbox.signal(signal.SIGKILL)
        status.report("Running", status.state)  # the node controller would do this after about a minute
        for _ in steps():
            if pod["spec"]["nodeName"] not in self._dead:
                return run(f"ip link set {sandbox.link} master switch")


class Status:
    """The reported status of a pod. Only changes are sent."""

    def __init__(self, kube, pod, sandbox):
        self._kube, self._uid, self._sandbox = kube, pod["metadata"]["uid"], sandbox
        self.state, self._is_ready, self._since = None, False, now()

    def report(self, phase, state, *, is_ready=False):
        if (state, is_ready) == (self.state, self._is_ready):
            return
        self._since = self._since if is_ready == self._is_ready else now()
        self.state, self._is_ready = state, is_ready
        container = {name: self._sandbox.container[name] for name in ("name", "image")}
        status = {
            "phase": phase,
            "podIP": self._sandbox.addresses[0],
            "podIPs": [{"ip": address} for address in self._sandbox.addresses],
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": self._since}],
            "containerStatuses": [container | {"state": state, "ready": is_ready, "restartCount": 0, "imageID": ""}],
        }
        response = self._kube.http.patch(
            f"{OBJECTS}/pods/{self._sandbox.name}/status",
            content=json.dumps({"metadata": {"uid": self._uid}, "status": status}),
            headers={"Content-Type": "application/merge-patch+json"},
        )
        assert response.is_success or response.status_code == 404, response.text
