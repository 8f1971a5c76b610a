"""`quorate.celery` reports the parts of Celery that it lacks, instead of giving a wrong result."""

from __future__ import annotations

import pytest

import quorate.celery
from quorate import Refused
from quorate.celery import Celery, CeleryDifference
from quorate.cluster.celery.settings import Settings
from quorate.testing import MemoryClient

pytestmark = pytest.mark.unit

app = Celery("unsupported", set_as_current=False)


@pytest.mark.parametrize(
    ("statement", "error", "name"),
    [
        ("from quorate.celery import bootsteps", ImportError, "celery.bootsteps"),
        ("from quorate.celery._state import get_current_task", ModuleNotFoundError, "celery._state"),
        ("import quorate.celery.worker.request", ModuleNotFoundError, "celery.worker"),
        ("from quorate.celery.app.log import TaskFormatter", ModuleNotFoundError, "celery.app.log"),
        ("from quorate.celery.result import result_from_tuple", ImportError, "celery.result.result_from_tuple"),
        ("from quorate.celery.utils.time import maybe_timedelta", ImportError, "celery.utils.time.maybe_timedelta"),
        ("quorate.celery.signals.eventlet_pool_started", AttributeError, "celery.signals.eventlet_pool_started"),
        ("app.amqp", AttributeError, "app.amqp"),
        ("app.connection()", Refused, r"app.connection\(\)"),
    ],
)
def test_an_unsupported_name_points_to_the_real_library(statement: str, error: type[Exception], name: str) -> None:
    with pytest.raises(error, match=f"{name} is not supported.* real Celery library"):
        exec(statement, {"quorate": quorate, "app": app})


def test_an_error_in_a_supported_attribute_is_not_reported_as_unsupported() -> None:
    with pytest.raises(AttributeError, match="Missing"):
        Celery("missing", task_cls="json:Missing", set_as_current=False).Task  # noqa: B018


@pytest.mark.parametrize(
    ("setting", "value", "advice"),
    [
        ("task_serializer", "signed-pickle", "plain data"),
        ("result_serializer", "signed-pickle", "plain data"),
        ("worker_concurrency", 1, "`quorate limit set handler:TASK N`"),
    ],
)
def test_an_ignored_setting_names_an_alternative_that_works(setting: str, value: object, advice: str) -> None:
    warned: list[str] = []
    Settings(lambda names: None, warned.append).update({"task_serializer": "json", setting: value})
    (warning,) = warned
    assert [part in warning for part in (setting, advice, "real Celery", "--workers")] == [True, True, True, False]


def test_the_serializer_of_a_task_produces_a_warning(quorate_client: MemoryClient) -> None:
    with pytest.warns(CeleryDifference, match="serializer='yaml' is not used"):
        app.task(name="unsupported.yaml", serializer="yaml")(lambda: None).delay()
