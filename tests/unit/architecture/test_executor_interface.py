"""`cluster` uses the executor only through its public API and `executor/internal_api.py`."""

from __future__ import annotations

from pkgutil import resolve_name

from quorate import executor
from quorate.executor import internal_api, rpc
from tests.unit.architecture.source_tree import FILES, INTERNAL_API, imported

DECLARED = {name: module for module, name in imported(INTERNAL_API) if module.startswith("quorate.")}
INTERFACE = {
    executor.__name__: {*executor.__all__, "checks"},
    rpc.__name__: set(rpc.__all__),
    internal_api.__name__: set(DECLARED),
}


def imports_of_cluster() -> list[tuple[str, str, str]]:
    """Return the file, module and name of each import from the executor."""
    return [
        (file, module, name)
        for file in FILES
        if file.startswith("cluster/")
        for module, name in imported(file)
        if module.startswith(executor.__name__)
    ]


def test_cluster_imports_no_inner_module_of_the_executor() -> None:
    inner = [
        (file, module, name) for file, module, name in imports_of_cluster() if name not in INTERFACE.get(module, ())
    ]
    assert inner == [], f"import these names from quorate.executor, or add them to {INTERNAL_API}"


def test_the_internal_api_has_only_names_that_cluster_needs() -> None:
    assert set(DECLARED) == {name for _, module, name in imports_of_cluster() if module == internal_api.__name__}
    assert set(DECLARED).isdisjoint(executor.__all__)


def test_the_internal_api_provides_the_names_that_type_checkers_see() -> None:
    assert internal_api._MODULES == DECLARED
    for name, module in DECLARED.items():
        assert getattr(internal_api, name) is resolve_name(f"{module}:{name}")
    assert not hasattr(internal_api, "unknown")
