"""The handler module that `--celery-app` adds. Importing it loads the application that `CELERY_VARIABLE` names."""

from __future__ import annotations

import json
import os
from importlib.util import find_spec

from quorate.cluster.values.configuration.module_sources import CELERY_VARIABLE
from quorate.cluster.values.errors import SettingsError


def load() -> None:
    if find_spec("celery") is None:
        raise SettingsError("--celery-app needs Celery: pip install 'quorate[celery]'")
    from quorate.cluster.celery_apps.worker import start

    start(*json.loads(os.environ.pop(CELERY_VARIABLE)))


if CELERY_VARIABLE in os.environ:
    load()
