"""`make demo` installs what Quorate needs, and none of the development tools."""

import re
import runpy
from importlib.metadata import requires

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.unit.architecture.source_tree import ROOT


def dependencies_of(package, extra=""):
    for requirement in map(Requirement, requires(package) or ()):
        if requirement.marker is None or requirement.marker.evaluate({"extra": extra}):
            yield canonicalize_name(requirement.name)
            yield from dependencies_of(requirement.name)


def test_the_demo_installs_every_dependency_and_no_development_tool(capsys):
    runpy.run_path(str(ROOT / ".ci/demo_requirements.py"), run_name="__main__")
    installed = set(re.findall(r"^[\w.-]+", capsys.readouterr().out, re.MULTILINE))

    assert installed >= {*dependencies_of("quorate", "broker"), *dependencies_of("hatchling")}
    assert installed.isdisjoint({"onnxruntime", "playwright", "sphinx", "pytest", "mypy", "numpy", "django"})
