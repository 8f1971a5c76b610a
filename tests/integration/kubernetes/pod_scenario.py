"""The life of a release, with real pods: install, deploy, scale, lose a machine, upgrade, back up and restore.

`test_kubernetes.py` runs this module in private namespaces. Commands that the manual lists are read from the manual.
"""

import re
import shlex
import sqlite3
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path

from quorate import Client, Unavailable
from quorate.cluster.local.dev_broker import START_S, DevBroker
from quorate.outbox import Outbox
from tests.integration.kubernetes.control_plane import ROOT, ControlPlane, commands_of
from tests.integration.kubernetes.effects import EFFECT_HANDLERS, Effects
from tests.integration.kubernetes.kubelet import DOMAIN, Kubelet, in_background, steps
from tests.integration.kubernetes.sandbox import GATEWAY_6
from tests.integration.machines.machines import BROKER, GATEWAY, create_network, run
from tests.waiting import leader_of, until, until_finished

CHART, IMAGE = "examples/deploy/chart", "registry.example/shop"
VOTERS = ["quorate-0", "quorate-1", "quorate-2"]
WORKERS = "deployment/quorate-workers-shop"
SUBMIT_EVERY_S = 0.2
HANDLERS = """
import os, pathlib, time
from quorate import Client

@handler
def version():
    return {tag!r}

@handler
def parent():
    with Client() as client:
        return client.submit("add", 20, 22).key

@handler
def blocked():
    pathlib.Path("/tmp/blocked").touch()
    while not os.path.exists("/tmp/released"):
        time.sleep(0.1)
    return {tag!r}
"""
BACKUP_CLAIM = {
    "metadata": {"name": "quorate-backups"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


def is_ready(pod):
    conditions = pod["status"].get("conditions", ())
    is_deleted = "deletionTimestamp" in pod["metadata"]
    return not is_deleted and any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


class Release:
    def __init__(self, folder):
        self.folder, dns = folder, {f"kafka.{DOMAIN}": GATEWAY}
        create_network(folder, dns, f"search {DOMAIN} svc.cluster.local cluster.local\noptions ndots:5\n")
        run(f"ip addr add {GATEWAY_6}/64 dev switch nodad")
        self.effects = Effects()
        images = {f"{IMAGE}:{tag}": folder / f"image-{tag}" for tag in "12"}
        for name, image in images.items():
            image.mkdir()
            added = "@handler\ndef added(): ...\n" if name[-1] == "2" else ""
            (image / "shop.py").write_text(
                (ROOT / "examples/deploy/shop.py").read_text() + HANDLERS.format(tag=name[-1]) + EFFECT_HANDLERS + added
            )
        with ThreadPoolExecutor() as pool:
            self.broker = DevBroker(folder / "broker", port=9090, properties=BROKER)
            broker_start = pool.submit(self.broker.start, START_S)
            self.kube = ControlPlane(folder, GATEWAY)
            self.kubelet = Kubelet(self.kube, folder, images, dns)
            broker_start.result()

    def run(self, command):
        """Run a command as a user would. Only `kubectl exec` is imitated, because it needs a kubelet."""
        if found := re.fullmatch(r"kubectl exec (\S+) -- (.*)", command):
            return self.kubelet.execute(found[1], shlex.split(found[2], comments=True))
        return self.kube.run(command)

    def upgrade(self, options):
        self.run(f"helm upgrade quorate {CHART} --reuse-values --force-conflicts {options}")

    def client(self):
        """Return a client like an application's, with the settings that a worker's handlers have."""
        sandbox = self.kubelet.sandbox(next(iter(self.kube.pods("worker"))))
        settings, ca = sandbox.environment, self.folder / sandbox.link / "tls/ca.crt"
        token = (self.folder / sandbox.link / "worker-token/token").read_text()
        return Client(settings["QUORATE_API"], token=token, ca=ca)

    def uids(self):
        """Return the identities of the voters' pods that are not being deleted."""
        pods = self.kube.pods("voter").items()
        return {name: pod["metadata"]["uid"] for name, pod in pods if "deletionTimestamp" not in pod["metadata"]}

    def await_ready(self, component, count, tag):
        def are_ready():
            pods = self.kube.pods(component).values()
            return [pod["spec"]["containers"][0]["image"] for pod in pods if is_ready(pod)] == [
                f"{IMAGE}:{tag}"
            ] * count

        until(lambda: next(steps()) or are_ready(), f"{count} {component}s with image {tag} are ready", 120)

    def await_log(self, component, text):
        def has_text():
            return any(text in log.read_text() for log in self.folder.glob(f"quorate-{component}-*.log"))

        until(has_text, f"the {component} logs {text!r}")


class Load:
    """An application that submits all the time, and a check that two voters are always ready.

    Every fifth task is followed by one that fails twice, fails permanently, or fails after its exactly-once effect.
    """

    def __init__(self, release):
        self.client, self.handles = release.client(), []
        self._keys = {"flaky": [], "doomed": [], "charge": []}
        self._release, self._is_stopping, self._has_stopped = release, threading.Event(), threading.Event()
        in_background(self._submit)

    def _submit(self):
        while not self._is_stopping.wait(SUBMIT_EVERY_S):
            self.handles.append(self.client.submit("add", len(self.handles), 1))
            if len(self.handles) % 5 == 0:
                handler = min(self._keys, key=lambda name: len(self._keys[name]))
                self._keys[handler].append(self.client.submit(handler).key)
                ready = [name for name, pod in self._release.kube.pods("voter").items() if is_ready(pod)]
                assert len(ready) >= 2, f"only {ready} are ready"
        self._has_stopped.set()

    def finish(self):
        self._is_stopping.set()
        assert self._has_stopped.wait(60)
        until_finished(self.client, [handle.key for handle in self.handles])
        assert [handle.result() for handle in self.handles] == [number + 1 for number in range(len(self.handles))]
        for handler, state in (("flaky", "done"), ("doomed", "dead"), ("charge", "done")):
            until_finished(self.client, self._keys[handler])
            assert {status.state.value for status in self.client.statuses(self._keys[handler])} == {state}, handler
        assert {self._release.effects.of(key).count("effect") for key in self._keys["charge"]} == {1}


@contextmanager
def running_long_tasks(release, client):
    """Keep tasks running on the workers throughout the block, and check that each starts and finishes once."""
    effects, handles = release.effects, [client.submit(name) for name in ("long", "long_charge") * 3]
    until(lambda: all(effects.of(handle.key) for handle in handles), "the long tasks are running")
    yield
    assert {client.status(handle.key).state.value for handle in handles} == {"running"}
    effects.release()
    assert [handle.result(60) for handle in handles] == ["finished"] * len(handles)
    assert [effects.of(handle.key) for handle in handles] == [["run", "effect"]] * len(handles)


@contextmanager
def submitting_through_an_outage(release):
    """Submit with a new client and through an outbox, and check afterward that each key has its own task's result."""
    connect, sums, stopping = partial(sqlite3.connect, release.folder / "outbox.db", timeout=60), [], threading.Event()

    def submit():
        with closing(connect()) as connection:
            while not stopping.wait(SUBMIT_EVERY_S):
                with connection:
                    sums.append((outbox.submit(connection, "add", len(sums), 0), len(sums)))
                with suppress(Unavailable):
                    sums.append((client.submit("add", len(sums), 0).key, len(sums)))

    def await_submits():
        wanted = len(sums) + 6
        until(lambda: submits.done() or len(sums) >= wanted, "the application submits")

    with release.client() as client, ThreadPoolExecutor(1) as pool:
        outbox = Outbox(client)
        with closing(connect()) as connection, connection:
            outbox.create_table(connection)
        with outbox.relay(connect):
            submits = pool.submit(submit)
            try:
                await_submits()
                yield
                await_submits()
            finally:
                stopping.set()
            submits.result()
            assert [(key, total) for key, total in sums if key and client.result(key, 60) != total] == []


def install(release):
    build, *commands = commands_of("docs/operate/kubernetes.md", "Install the chart")
    assert build.startswith("docker build")
    assert len(commands) <= 4
    assert [release.run(command) for command in commands][-1].strip() == "5"
    assert len({pod["spec"]["nodeName"] for pod in release.kube.pods("voter").values()}) == 3


def use_the_cli_and_the_web_ui(release):
    status = release.run("kubectl exec quorate-1 -- quorate status")
    assert "3 of 3 nodes are ready" in status
    assert "3 of 3 workers are ready" in status
    sandbox = release.kubelet.sandbox("quorate-0")
    # `kubectl port-forward` connects from inside the pod's network namespace.
    curl = f"nsenter --net=/run/netns/{sandbox.link} curl --noproxy * --silent --fail http://localhost:7010".split()
    assert "<title>" in subprocess.check_output(curl, text=True)
    token = f"Authorization: Bearer {sandbox.environment['QUORATE_TOKEN']}"
    assert "quorate_members 3" in subprocess.check_output([*curl[:-1], f"{curl[-1]}/metrics", "-H", token], text=True)


def deploy_and_scale_the_workers(release, client):
    voters, old_workers = release.uids(), [release.kubelet.sandbox(name) for name in release.kube.pods("worker")]
    assert client.result(client.submit("parent").result()) == 42
    running = client.submit("blocked")
    [busy] = until(lambda: [each for each in old_workers if (release.folder / each.link / "tmp/blocked").exists()])
    release.upgrade(f"--set workers.shop.image={IMAGE}:2,workers.shop.replicas=2,backup.claim=quorate-backups")
    release.await_ready("worker", 2, "2")
    until(lambda: client.submit("version").result() == "2", "the new workers run tasks")
    (release.folder / busy.link / "tmp/released").touch()
    assert running.result() == "1"  # the old worker has finished it after SIGTERM
    release.run(f"kubectl scale {WORKERS} --replicas=3")
    release.await_ready("worker", 3, "2")
    assert release.uids() == voters


def upgrade_while_a_machine_is_down(release, client):
    pods, before = release.kube.pods("voter"), release.uids()
    [updater] = [pod["spec"]["nodeName"] for pod in release.kube.pods("updater").values()]
    # The leader dies unless it is beside the updater, which no node controller would move to another machine here.
    lost = next(name for name in (leader_of(client).name, *VOTERS) if pods[name]["spec"]["nodeName"] != updater)
    healthy = [name for name in VOTERS if name != lost]
    release.kubelet.cut_power(pods[lost]["spec"]["nodeName"])
    until(lambda: not is_ready(release.kube.pods("voter")[lost]), "the voter is reported as down")
    release.run(f"kubectl set image statefulset/quorate node={IMAGE}:2")
    release.await_log("updater", f"waiting for {lost} to connect")
    drain = f"kubectl drain {pods[healthy[0]]['spec']['nodeName']} --pod-selector=app.kubernetes.io/component=voter"
    assert "disruption budget" in release.kube.run(f"{drain} --delete-emptydir-data --timeout=1s", is_refused=True)
    release.run(f"kubectl uncordon {pods[healthy[0]]['spec']['nodeName']}")
    assert "could cost the quorum" in release.kube.run(
        "kubectl scale statefulset/quorate --replicas=2", is_refused=True
    )
    assert client.submit("version").result() == "2"
    assert release.uids() == {name: before[name] for name in healthy}
    with running_long_tasks(release, client):
        release.kubelet.restore_power(pods[lost]["spec"]["nodeName"])
        release.await_ready("voter", 3, "2")
        assert not set(release.uids().values()) & set(before.values())


def upgrade_to_a_broken_image_and_back(release, client):
    before = release.uids()
    release.upgrade(f"--set image={IMAGE}:missing")
    [broken] = until(
        lambda: [name for name, uid in release.uids().items() if uid != before[name]], "a voter is replaced"
    )
    assert client.submit("version").result() == "2"
    release.upgrade(f"--set image={IMAGE}:2 --wait")
    assert all(map(is_ready, release.kube.pods("voter").values()))
    assert [name for name, uid in release.uids().items() if uid != before[name]] == [broken]


def back_up_and_restore(release, load):
    release.run("kubectl exec quorate-0 -- quorate pause handler:version")
    queued = load.client.submit("version")
    for command in commands_of("docs/operate/kubernetes.md", "Backups"):
        release.run(command)
    with submitting_through_an_outage(release):
        for command in commands_of("docs/operate/kubernetes.md", "Restore a backup"):
            release.run(command)
    with release.client() as client:
        assert [member.without_vote for member in client.members()] == [False] * 3
        assert client.status(queued.key).state.value == "waiting"  # the pause was in the backup
        release.run("kubectl exec quorate-0 -- quorate resume handler:version")
        assert client.result(queued.key, 60) == "2"
        assert client.result(load.handles[0].key) == 1


def stop_and_start_all_voters(release):
    before = release.uids()
    release.run("kubectl delete pods -l app.kubernetes.io/component=voter")
    release.await_ready("voter", 3, "2")
    assert not set(release.uids().values()) & set(before.values())
    with release.client() as client:
        assert client.submit("add", 1, 1).result(60) == 2


def main(folder):
    started_s = time.monotonic()

    def step(function, *arguments):
        result = function(*arguments)
        print(f"{time.monotonic() - started_s:4.0f} s  {function.__name__}", flush=True)
        return result

    release = step(Release, folder)
    release.kube.create("/api/v1/namespaces/shop/persistentvolumeclaims", BACKUP_CLAIM)
    step(install, release)
    step(use_the_cli_and_the_web_ui, release)
    load = Load(release)
    with release.client() as client:
        step(deploy_and_scale_the_workers, release, client)
        step(upgrade_while_a_machine_is_down, release, client)
        step(upgrade_to_a_broken_image_and_back, release, client)
    step(load.finish)
    step(back_up_and_restore, release, load)
    step(stop_and_start_all_voters, release)
    assert release.kubelet.failures == []
    print(f"{len(load.handles)} tasks were submitted under load", flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
