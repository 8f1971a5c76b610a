"""Builds the handler source for the Python modules and the Celery application of a node or a remote worker."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from quorate.executor import Source
from quorate.executor.internal_api import PRELOAD, VARIABLE, of_modules

CELERY_LOADER = "quorate.cluster.celery_apps.loader"  # declares the application's tasks when it is imported
CELERY_VARIABLE = "_QUORATE_CELERY"  # passes the `CeleryOptions` to it, as a JSON array
SHUTDOWN_VARIABLE = "_QUORATE_SHUTDOWN"  # names an abstract Unix socket that closes when the shutdown starts


class CeleryOptions(NamedTuple):
    """The application as in `celery -A`, or "" for none, its queues, and the name of the node or remote worker."""

    app: str
    queues: Sequence[str]
    name: str


def module_sources(modules: Sequence[str], celery: CeleryOptions, *, preload: bool) -> list[Source]:
    """Return the source, if there is any code. The application is loaded first, so the modules can use its models."""
    if celery.app:
        variable = (VARIABLE, f"{CELERY_VARIABLE}={json.dumps(celery)}")
        return [replace(of_modules((CELERY_LOADER, *modules)), options=(PRELOAD, variable))]
    return [replace(of_modules(tuple(modules)), options=(PRELOAD,) if preload else ())] if modules else []
