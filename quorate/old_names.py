"""Maps the package names of version 0.1 (`cluster`, `executor`, `consensus`) to `quorate.cluster` and so on.

The old names are resolved last, so a real module of the same name wins, such as a user's `cluster.py`. Quorate itself
never imports them. In an installation, `quorate.pth` adds a finder that loads this module when an old name is imported.
In a checkout, Python finds the folder itself under the old name, and its `__init__.py` calls `stand_in`.
"""

import sys
from importlib import import_module, util
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Any

MOVED = {  # modules of 0.1 that have moved
    "cluster.api": "quorate.cluster.values.task",
    "cluster.errors": "quorate.cluster.values.errors",
    "cluster.settings": "quorate.cluster.values.settings",
    "cluster.views": "quorate.cluster.values.views",
}


class OldPackage(ModuleType):
    """Forwards attribute access to the real package. Its path is empty, or Python would load the files twice."""

    def __getattr__(self, name: str) -> Any:
        return getattr(import_module(_current_name(self.__name__)), name)

    def __dir__(self) -> list[str]:
        return dir(import_module(_current_name(self.__name__)))


class Loader:
    """Loads an old name: a package becomes an `OldPackage`, and a module becomes an alias of the real module."""

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        return None if spec.submodule_search_locations is None else OldPackage(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        if not isinstance(module, OldPackage):
            sys.modules[module.__name__] = import_module(_current_name(module.__name__))

    def get_code(self, name: str) -> CodeType | None:
        """Return the real module's code, which `python -m` needs."""
        real = util.find_spec(_current_name(name))
        return None if real is None else real.loader.get_code(real.name)  # type: ignore[union-attr]


class Finder:
    """A finder for `sys.meta_path`, used in a checkout, where `quorate.pth` has not added one."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return find_spec(name)


def find_spec(name: str) -> ModuleSpec | None:
    """Return a spec that loads an old name from its current location, or `None` if it is not an old name."""
    package, _, rest = name.partition(".")
    if package not in ("cluster", "consensus", "executor"):
        return None
    if rest and not isinstance(sys.modules.get(package), OldPackage):
        return None  # a submodule of an unrelated package
    try:
        real = util.find_spec(_current_name(name))
    except ModuleNotFoundError:
        return None
    return real and ModuleSpec(name, Loader(), is_package=real.submodule_search_locations is not None)  # type: ignore[arg-type]


def stand_in(name: str) -> None:
    """Replace a checkout's package that was imported under its old `name` with an alias of the real package."""
    if Finder not in sys.meta_path:
        sys.meta_path.append(Finder)
    package = sys.modules[name] = OldPackage(name)
    package.__path__ = []


def _current_name(name: str) -> str:
    return MOVED.get(name, f"quorate.{name}")
