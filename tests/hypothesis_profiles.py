"""The settings of all property tests. $HYPOTHESIS_PROFILE selects a profile.

`dev` and `ci` generate the same examples in every run. `explore` generates new ones, and stores those that fail in
`.hypothesis`, from where it replays them first.
"""

from __future__ import annotations

import os

from hypothesis import HealthCheck, settings
from hypothesis.database import DirectoryBasedExampleDatabase
from hypothesis.internal.conjecture import providers

UNTIMED = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow], "print_blob": True}


def examples(count: int) -> int:
    """Return the `max_examples` of a property that has its own number. Like all others, it gets a quarter in `dev`."""
    return max(1, count // 4) if settings.get_current_profile_name() == "dev" else count


def load_profile(default: str) -> None:
    failures = DirectoryBasedExampleDatabase(".hypothesis/examples")
    settings.register_profile("dev", max_examples=50, derandomize=True, database=None, **UNTIMED)
    settings.register_profile("ci", max_examples=200, derandomize=True, database=None, **UNTIMED)
    settings.register_profile("explore", max_examples=500, derandomize=False, database=failures, **UNTIMED)
    settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", default))
    if settings().derandomize:
        # Hypothesis also draws the literals of all imported modules, and has no setting for this. The examples would
        # change with unrelated edits, and with the tests that ran earlier in the same process.
        no_constants = providers.Constants()
        providers._get_local_constants = lambda: no_constants
