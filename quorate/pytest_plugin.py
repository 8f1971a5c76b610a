"""Fixtures that pytest registers automatically when Quorate is installed.

This module is loaded at every start of pytest, so it imports Quorate only when a test requests a fixture.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from quorate.testing import AsyncMemoryClient, MemoryClient


@pytest.fixture
def quorate_client() -> Iterator[MemoryClient]:
    """Redirect every Quorate client to a new in-memory cluster for the duration of the test.

    Tasks are only recorded until the test calls `run_all()` or `run(task)`, or sets `at_once = True`.

    Yields:
        A `MemoryClient`, which lists the submitted tasks, runs them and moves the clock.
    """
    from quorate.testing import in_memory

    with in_memory() as client:
        yield client


@pytest.fixture
def quorate_async_client(quorate_client: MemoryClient) -> AsyncMemoryClient:
    """Provide an asynchronous client for the in-memory cluster of `quorate_client`.

    Args:
        quorate_client: The fixture whose cluster is shared.

    Returns:
        An `AsyncMemoryClient`.
    """
    from quorate.testing import AsyncMemoryClient

    return AsyncMemoryClient(cluster=quorate_client.cluster)
