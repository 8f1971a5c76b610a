import pytest

from quorate.celery import Celery
from quorate.cluster.celery.loading.task_options import handler_options

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(("max_retries", "attempts"), [(0, 1), (1, 2), (None, 4)])
def test_retry_kwargs_limit_the_retries_after_a_soft_time_limit(max_retries: int | None, attempts: int) -> None:
    app = Celery("limits")

    @app.task(autoretry_for=(Exception,), soft_time_limit=1, retry_kwargs={"max_retries": max_retries})
    def slow() -> None: ...

    options, _ = handler_options(slow, app.conf.known)
    assert [rule.max_attempts for rule in options["retry"].on.values()] == [attempts]
