"""The Helm chart on a real Kubernetes control plane. Each scenario runs in namespaces that end with it."""

import shutil
import subprocess
import sys

import pytest

from tests.integration.kubernetes.control_plane import ROOT
from tests.integration.kubernetes.schemas import custom_resource_definitions
from tests.integration.machines.machines import ISOLATED

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PROGRAMS = "helm kubectl etcd kube-apiserver kube-controller-manager kube-scheduler bwrap curl ip openssl unshare"


def run_scenario(name, folder, *arguments):
    if missing := [program for program in PROGRAMS.split() if shutil.which(program) is None]:
        pytest.skip(f"these programs are not installed: {', '.join(missing)}")
    if subprocess.run([*ISOLATED, "true"]).returncode:
        pytest.skip("network namespaces need root")
    command = [*ISOLATED, sys.executable, "-m", f"tests.integration.kubernetes.{name}", folder, *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    logs = "".join(f"\n{log.name}:\n{log.read_text()[-2000:]}" for log in sorted(folder.glob("*.log")))
    assert done.returncode == 0, done.stdout + done.stderr[-4000:] + logs


def test_the_api_server_accepts_the_plain_manifest_and_the_optional_resources(tmp_path):
    run_scenario("resource_scenario", tmp_path, *custom_resource_definitions())


@pytest.mark.alone
def test_a_release_is_installed_upgraded_and_restored_without_a_failed_call_or_a_lost_task(kafka_parts, tmp_path):
    run_scenario("pod_scenario", tmp_path)
