"""Gives the plain manifest and all optional resources to a real API server. No pod runs.

`test_kubernetes.py` runs this module in private namespaces, with a folder and the custom resource definitions.
"""

import base64
import sys
from pathlib import Path

from quorate.cluster.values.configuration.api_roles import read_callers
from quorate.consensus import TlsFiles, certificate_end
from tests.integration.kubernetes.control_plane import ControlPlane, commands_of
from tests.integration.machines.machines import run
from tests.waiting import until

CHART, EVERYTHING = "examples/deploy/chart", "tests/integration/kubernetes/everything.yaml"


def apply_the_plain_manifest(kube, folder):
    folder.mkdir()
    for command in commands_of("examples/deploy/chart/README.md", "Without Helm"):
        kube.run(command, cwd=folder)
    node = "quorate-2.quorate.shop.svc:7000"
    assert certificate_end(TlsFiles.of_node(folder, node), node)
    assert len(read_callers((folder / "tokens/tokens").read_text(), "tokens")) == 4
    kube.run("kubectl apply --validate=strict -f examples/deploy/kubernetes.yaml")
    counts = {"voter": 3, "worker": 3, "updater": 1}
    until(lambda: {name: len(kube.pods(name)) for name in counts} == counts, "restricted Pod Security admits all pods")
    for volume in (volume for name in counts for pod in kube.pods(name).values() for volume in pod["spec"]["volumes"]):
        if secret := volume.get("secret"):
            keys = kube.get(f"/api/v1/namespaces/shop/secrets/{secret['secretName']}")["data"]
            assert {item["key"] for item in secret.get("items", ())} <= set(keys) - {"ca.key"}


def scale_the_voters(kube):
    patch = 'kubectl patch statefulset/quorate -p \'{"spec": {"replicas": 1}}\''
    until(
        lambda: "could cost the quorum" in kube.run(f"{patch} --dry-run=server 2>&1 || true"), "the policy is in force"
    )
    assert "could cost the quorum" in kube.run("kubectl scale statefulset/quorate --replicas=2", is_refused=True)
    for replicas in (4, 0, 3):
        kube.run(f"kubectl scale statefulset/quorate --replicas={replicas}")


def install_everything(kube, definitions):
    kube.run(f"kubectl create {' '.join(f'-f {path}' for path in definitions)}")
    kube.run("kubectl wait --for=condition=established crd --all")
    kube.create_namespace("staging")
    release = f"tasks {CHART} --namespace staging -f {EVERYTHING}"
    accepted = kube.run(f"helm template {release} | kubectl create -n staging --dry-run=server --validate=strict -f -")
    kinds = {line.partition("/")[0].partition(".")[0] for line in accepted.splitlines()}
    assert kinds >= {
        "certificate",
        "scaledobject",
        "podmonitor",
        "prometheusrule",
        "ingress",
        "networkpolicy",
        "cronjob",
    }
    # No group gets the worker's token, which a later upgrade is to add.
    release += " --set workers.celery=null,workers.shop.connect=workers-listen,workers.gpu.connect=workers-listen"
    kube.run(f"helm install {release}")
    assert "could cost the quorum" in kube.run(f"helm upgrade {release} --set voters.count=3", is_refused=True)
    kube.run(f"helm upgrade {release} --set voters.count=3,voters.shrink=true")
    # The value stays in the release, but allows nothing further.
    reusing = f"helm upgrade tasks {CHART} --namespace staging --reuse-values"
    assert "earlier upgrade" in kube.run(f"{reusing} --set voters.count=1", is_refused=True)
    voters = kube.run("kubectl get statefulset -n staging -o name").strip()
    patch = f"""kubectl patch -n staging {voters} -p '{{"spec": {{"replicas": 1}}}}' --dry-run=server 2>&1 || true"""
    until(lambda: "could cost the quorum" in kube.run(patch), "the policy is in force")


def connect_a_group_to_the_api(kube):
    """An upgrade adds the worker's token to the generated Secret once, and keeps the other tokens."""

    def tokens():
        data = kube.get("/api/v1/namespaces/staging/secrets/tasks-quorate-tokens")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    upgrade = f"helm upgrade tasks {CHART} --namespace staging --reuse-values --set workers.shop.connect=api"
    before = tokens()
    kube.run(upgrade)
    after = tokens()
    assert after == before | {
        "worker": after["worker"],
        "tokens": f"{before['tokens']}worker worker {after['worker']}\n",
    }
    kube.run(upgrade)
    assert tokens() == after


def main(folder, definitions):
    run("ip link set lo up")
    kube = ControlPlane(folder, "127.0.0.1")
    apply_the_plain_manifest(kube, folder / "secrets")
    scale_the_voters(kube)
    install_everything(kube, definitions)
    connect_a_group_to_the_api(kube)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
