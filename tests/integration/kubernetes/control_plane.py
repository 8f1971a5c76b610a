"""A real etcd, API server, controller manager and scheduler, with the commands that a user runs against them.

It must be created inside private network and PID namespaces, whose end stops its processes.
"""

import json
import os
import re
import ssl
import subprocess
from pathlib import Path

import httpx

from tests.waiting import until

ROOT = Path(__file__).parents[3]
NAMESPACE, PORT, TOKEN = "shop", 6443, "admin-token-0123456789abcdef"
# No CronJob controller, because the tests start the backups, and no node controller, because no kubelet reports.
CONTROLLERS = (
    "statefulset,deployment,replicaset,disruption,job,serviceaccount,endpointslice,persistentvolume-binder,"
    "pvc-protection,garbagecollector"
)


def commands_of(page, heading):
    """Return the commands in the shell blocks of a section. `page` is relative to the repository."""
    text = (ROOT / page).read_text()
    [section] = re.findall(rf"^#+ {re.escape(heading)}\n(.*?)(?=^##|\Z)", text, re.MULTILINE | re.DOTALL)
    blocks = re.findall(r"^ *```sh\n(.*?)^ *```", section, re.MULTILINE | re.DOTALL)
    return [line.strip() for block in blocks for line in block.replace("\\\n", " ").splitlines()]


class ControlPlane:
    """`address` is where the API server listens. The namespace `shop` enforces restricted Pod Security."""

    def __init__(self, folder, address):
        self._folder, server, certificate = folder, f"https://{address}:{PORT}", folder / "pki/apiserver.crt"
        self.ca = certificate
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": server, "certificate-authority": str(certificate)}}],
            "users": [{"name": "admin", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": NAMESPACE}}],
        }
        (folder / "kubeconfig").touch(0o600)
        (folder / "kubeconfig").write_text(json.dumps(config))
        (folder / "users").write_text(f"{TOKEN},admin,1,system:masters\n")
        self._environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        self._environment |= {"KUBECONFIG": str(folder / "kubeconfig"), "HOME": str(folder)}
        self.run(f"openssl genrsa -out {folder}/accounts.key 2048")
        self._spawn("etcd --data-dir etcd --unsafe-no-fsync")
        self._spawn(
            f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=pki --bind-address={address} "
            "--advertise-address=10.99.0.1 --endpoint-reconciler-type=none --token-auth-file=users "
            "--authorization-mode=RBAC --service-account-key-file=accounts.key "
            f"--service-account-signing-key-file=accounts.key --service-account-issuer={server} "
            "--service-cluster-ip-range=10.96.0.0/24,fd96::/112 --disable-admission-plugins=TaintNodesByCondition"
        )
        until(lambda: (folder / "pki/apiserver.key").exists(), "the API server has a certificate")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(certificate)
        headers = {"Authorization": f"Bearer {TOKEN}"}
        self.http = httpx.Client(base_url=server, verify=context, headers=headers, trust_env=False, timeout=30)
        until(self._is_ready, "the API server is ready", 120)
        common = "--kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
        self._spawn(f"kube-controller-manager {common} --controllers={CONTROLLERS}")
        self._spawn(f"kube-scheduler {common}")
        self.create_namespace(NAMESPACE)

    def create_namespace(self, name):
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.create("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})

    def run(self, command, *, cwd=ROOT, is_refused=False):
        """Run a shell command, and return its output. With `is_refused`, it must fail, and its error is returned."""
        done = subprocess.run(
            ["bash", "-o", "pipefail", "-c", command], cwd=cwd, env=self._environment, capture_output=True, text=True
        )
        assert bool(done.returncode) == is_refused, f"{command}\n{done.stdout}{done.stderr}"
        assert "would violate PodSecurity" not in done.stderr, done.stderr
        return done.stderr if is_refused else done.stdout

    def get(self, path):
        return self.http.get(path).raise_for_status().json()

    def create(self, path, body):
        return self.http.post(path, json=body).raise_for_status().json()

    def pods(self, component):
        """Return the pods of a component of the chart by name."""
        path = f"/api/v1/namespaces/{NAMESPACE}/pods?labelSelector=app.kubernetes.io/component={component}"
        return {pod["metadata"]["name"]: pod for pod in self.get(path)["items"]}

    def _spawn(self, command):
        with (self._folder / f"{command.split()[0]}.out").open("w") as log:
            subprocess.Popen(command.split(), cwd=self._folder, env=self._environment, stdout=log, stderr=log)

    def _is_ready(self):
        try:
            return self.http.get("/readyz").is_success
        except httpx.TransportError:
            return False
