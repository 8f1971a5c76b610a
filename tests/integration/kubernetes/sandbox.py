"""Runs the container of one pod as its spec says, with Bubblewrap in place of a container runtime.

The container is PID 1, has the spec's user ID and no capabilities, and can write only to its volumes. An *image* is a
folder that is mounted at /app; Python and Quorate come from this checkout. Seccomp and resource limits are not applied.
"""

import base64
import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

import httpx
import psutil

from tests.integration.kubernetes.control_plane import NAMESPACE, PORT, ROOT
from tests.integration.machines.machines import GATEWAY, connect_machine, run

GATEWAY_6 = "fd99::1"
OBJECTS = f"/api/v1/namespaces/{NAMESPACE}"
SYSTEM = ("/usr", "/bin", "/lib", "/lib64", "/sys", "/etc/ld.so.cache", "/etc/resolv.conf", "/etc/nsswitch.conf")


class Sandbox:
    """The network namespace and the volumes of `pod`. `number` makes its addresses unique."""

    def __init__(self, kube, folder, pod, number):
        self._kube, self._volumes, self._spec = kube, folder / "volumes", pod["spec"]
        self.name, self.link = pod["metadata"]["name"], f"pod{number}"
        self.addresses = (f"10.99.0.{number}", f"fd99::{number}")
        self.log, self._folder = folder / f"{self.name}.log", folder / self.link
        [self.container] = self._spec["containers"]
        self._folder.mkdir()
        connect_machine(self.link, self.addresses[0])
        run(f"ip -n {self.link} addr add {self.addresses[1]}/64 dev eth0 nodad")
        (self._folder / "hosts").write_text(f"127.0.0.1 localhost\n::1 localhost\n{self.addresses[0]} {self.name}\n")
        self._sources = {volume["name"]: self._mount(volume) for volume in self._spec["volumes"]}
        self.environment = self._environment()
        self._process = None

    def start(self, image):
        words = [
            self._expand(word, self.environment) for word in self.container["command"] + self.container.get("args", [])
        ]
        with self.log.open("a") as log:
            print(f"---- {self.container['image']} starts at {self.addresses[0]}", file=log, flush=True)
            self._process = psutil.Popen(self._command(image, words), env=self.environment, stdout=log, stderr=log)

    def exit_status(self):
        return self._process.poll()

    def signal(self, signum):
        """Signal the container's first process, and return whether it exists."""
        with contextlib.suppress(psutil.NoSuchProcess):
            for first in self._process.children():
                first.send_signal(signum)
                return True
        return False

    def execute(self, image, words):
        """Run another command with the container's environment, as `kubectl exec` does, and return its output."""
        done = subprocess.run(self._command(image, words), env=self.environment, capture_output=True, text=True)
        assert done.returncode == 0, f"{words}\n{done.stdout}{done.stderr}"
        return done.stdout

    def passes(self, probe, client):
        """Return whether the probe succeeds over both IPv4 and IPv6."""
        request, (four, six) = self.container[probe]["httpGet"], self.addresses
        try:
            urls = [f"http://{host}:{request['port']}{request['path']}" for host in (four, f"[{six}]")]
            return all(client.get(url, timeout=self.container[probe]["timeoutSeconds"]).is_success for url in urls)
        except httpx.TransportError:
            return False

    def remove(self):
        run(f"ip link del {self.link}", f"ip netns del {self.link}")

    def _command(self, image, words):
        user = self._spec["securityContext"]["runAsUser"]
        command = f"nsenter --net=/run/netns/{self.link} bwrap --unshare-user --uid {user} --gid {user}".split()
        command += f"--unshare-pid --as-pid-1 --unshare-uts --hostname {self.name} --cap-drop ALL".split()
        command += ["--proc", "/proc", "--dev", "/dev", "--ro-bind", self._folder / "hosts", "/etc/hosts"]
        for mount in self.container["volumeMounts"]:
            command += [
                "--ro-bind" if mount.get("readOnly") else "--bind",
                self._sources[mount["name"]],
                mount["mountPath"],
            ]
        for path in (*SYSTEM, ROOT, sys.prefix, sys.base_prefix):  # after the volumes, because they can be under /tmp
            command += ["--ro-bind-try", path, path]
        command += ["--ro-bind", image, "/app", "--chdir", "/app"]
        if self.container["securityContext"]["readOnlyRootFilesystem"]:
            command += ["--remount-ro", "/"]
        return [*map(str, command), *words]

    def _mount(self, volume):
        """Return the folder that holds a volume's files."""
        if claim := volume.get("persistentVolumeClaim"):
            folder = (
                self._volumes
                / self._kube.get(f"{OBJECTS}/persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"]
            )
            (folder / "lost+found").mkdir(parents=True, exist_ok=True)
            return folder
        files = {}
        if secret := volume.get("secret"):
            files = self._secret(secret["secretName"])
            files = {item["path"]: files[item["key"]] for item in secret.get("items", ())} or files
        elif "projected" in volume:  # the service account
            issued = self._kube.create(
                f"{OBJECTS}/serviceaccounts/{self._spec['serviceAccountName']}/token", {"spec": {}}
            )
            files = {"token": issued["status"]["token"], "ca.crt": self._kube.ca.read_text(), "namespace": NAMESPACE}
        else:
            assert "emptyDir" in volume, volume
        folder = self._folder / volume["name"]
        (folder / "..data" if files else folder).mkdir(parents=True)
        for name, text in files.items():
            (folder / "..data" / name).write_text(text)
            (folder / name).symlink_to(f"..data/{name}")
        return folder

    def _secret(self, name):
        data = self._kube.get(f"{OBJECTS}/secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def _environment(self):
        found = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": "/"}
        found |= {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for variable in self.container["env"]:
            match variable.get("valueFrom"):
                case {"fieldRef": {"fieldPath": path}}:
                    value = {"metadata.name": self.name, "metadata.namespace": NAMESPACE}[path]
                case {"secretKeyRef": {"name": name, "key": key}}:
                    value = self._secret(name)[key]
                case _:
                    value = self._expand(variable["value"], found)
            found[variable["name"]] = value
        return found

    @staticmethod
    def _expand(text, variables):
        return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)
