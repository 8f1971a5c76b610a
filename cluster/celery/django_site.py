"""Sets up Django before tasks are imported, and defers submits to a commit (shell). Imports Django only if in use."""

from __future__ import annotations

import os
from collections.abc import Callable
from importlib import import_module
from typing import Any


def set_up() -> None:
    """Call `django.setup()` if $DJANGO_SETTINGS_MODULE is set and Django is not set up yet."""
    if os.environ.get("DJANGO_SETTINGS_MODULE"):
        apps: Any = import_module("django.apps").apps
        if not apps.ready and not apps.app_configs:
            import_module("django").setup()


def on_commit(call: Callable[[], object]) -> None:
    """Run `call` when the current transaction commits, or immediately if none is open."""
    import_module("django.db.transaction").on_commit(call)
