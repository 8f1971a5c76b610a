"""Finds the `quorate.handlers` entry points of installed packages, without importing them.

    [project.entry-points."quorate.handlers"]
    thumbs = "thumbs.handlers"

Only entry points that are requested by name become sources. Installing a package therefore does not allow it to run.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import metadata

from quorate.executor.errors import HandlerLoadError
from quorate.executor.handlers.source import Source

GROUP = "quorate.handlers"
ENTRY_POINT = "entry-points/"  # prefix of an entry point's source name


def entry_points(names: Sequence[str]) -> list[Source]:
    """Return a source for each name, or raise a `HandlerLoadError` that lists the available entry points."""
    found = {point.name: point for point in metadata.entry_points(group=GROUP)}
    for name in names:
        if name not in found:
            known = ", ".join(sorted(found)) or "none"
            raise HandlerLoadError(
                f"no installed package has an entry point {name!r} in {GROUP}; available entry points: {known}"
            )
    return [
        Source(
            name=ENTRY_POINT + name,
            parts=(found[name].module,),
            version="1" if (package := found[name].dist) is None else package.version,
        )
        for name in names
    ]
