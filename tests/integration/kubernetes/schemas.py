"""Downloads the custom resource definitions of the projects that the chart has optional resources for.

They are published in Go modules. Strimzi has none, so its resources are compared only with what the nodes need.
"""

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

DEFINITIONS = {
    "github.com/cert-manager/cert-manager@v1.21.3": ["deploy/crds/cert-manager.io_certificates.yaml"],
    "github.com/kedacore/keda/v2@v2.21.2": ["config/crd/bases/keda.sh_scaledobjects.yaml"],
    "github.com/prometheus-operator/prometheus-operator@v0.95.2": [
        f"example/prometheus-operator-crd/monitoring.coreos.com_{kind}.yaml"
        for kind in ("podmonitors", "prometheusrules")
    ],
}


def custom_resource_definitions():
    """Return the paths of the definitions."""
    if shutil.which("go") is None:
        pytest.skip("Go is not installed")
    with tempfile.TemporaryDirectory() as folder:
        cache = Path(subprocess.check_output(["go", "env", "GOMODCACHE"], cwd=folder, text=True).strip())
        # This unpacks a module even if it then fails because the module needs a newer Go.
        done = subprocess.run(["go", "mod", "download", *DEFINITIONS], cwd=folder, capture_output=True, text=True)
    paths = [cache / module / path for module, paths in DEFINITIONS.items() for path in paths]
    if not all(map(Path.exists, paths)):
        pytest.skip(f"the definitions could not be downloaded: {done.stderr}")
    return paths
