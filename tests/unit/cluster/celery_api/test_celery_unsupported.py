"""`quorate.celery` reports the parts of Celery that it lacks, instead of giving a wrong result."""

from __future__ import annotations

import pytest

import quorate.celery
from quorate import Refused
from quorate.celery import Celery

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
