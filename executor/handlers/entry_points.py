"""Entry points `quorate.handlers` of installed packages: found by reading their metadata, without importing anything.

    [project.entry-points."quorate.handlers"]
    thumbs = "thumbs.handlers"

Only those that are asked for by name become sources: what is installed is not thereby allowed to run.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib import metadata

from quorate.executor.errors import HandlerLoadError
from quorate.executor.handlers.source import Source

GROUP = "quorate.handlers"
ENTRY_POINT = "entry-points/"  # before the name of a source


def entry_points(names: Sequence[str]) -> list[Source]:
    """A source for each name. Raises HandlerLoadError that lists what is installed."""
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
