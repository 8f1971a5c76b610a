"""Downloads Kafka and, with `--slow`, builds the workers in Go and Java and downloads a model and some schemas.

On a fresh machine this takes minutes of CPU time, which must not count against the timeouts of the first tests. The
tests report a missing tool themselves.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from examples.documents.model import model_files
from quorate.cluster.local.kafka_jars import BrokerError, kafka_jars
from tests.contracts.runners.remote import go_worker, java_worker
from tests.integration.kubernetes.schemas import custom_resource_definitions


def attempt(step: Callable[[], object]) -> None:
    with contextlib.suppress(BrokerError, OSError, pytest.skip.Exception):
        step()


if __name__ == "__main__":
    slow_steps = (go_worker, java_worker, model_files, custom_resource_definitions) if "--slow" in sys.argv else ()
    steps = (kafka_jars, *slow_steps)
    with ThreadPoolExecutor(len(steps)) as pool:  # the downloads overlap with the builds
        list(pool.map(attempt, steps))
