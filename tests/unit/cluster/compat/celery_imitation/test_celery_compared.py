"""The same application, run once by Celery and once by `quorate.celery`, both at once in this process: it cannot tell the difference."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from types import ModuleType, SimpleNamespace
from typing import Any

import pytest

from quorate.celery import crontab
from quorate.testing import in_memory

SOURCE = """
from DOOR import Celery, Task, group, shared_task, signature
from DOOR.exceptions import Ignore, MaxRetriesExceededError, Reject, Retry
from DOOR.result import AsyncResult
from DOOR.schedules import crontab
from DOOR.utils.log import get_task_logger

logger = get_task_logger(__name__)
app = Celery("shop")
app.conf.update(task_always_eager=True)
said = []


@app.task
def add(a, b=1):
    logger.info("adding")
    return a + b


@shared_task(name="named")
def shared(**data):
    return sorted(data)


@app.task(bind=True, max_retries=2, default_retry_delay=5)
def stubborn(self, fail_times):
    said.append(self.request.retries)
    if self.request.retries < fail_times:
        try:
            raise ConnectionError("down")
        except ConnectionError as exc:
            raise self.retry(exc=exc, countdown=60)
    return [self.request.retries, list(self.request.args), self.request.called_directly]


@app.task(bind=True, max_retries=1)
def gives_up(self):
    try:
        self.retry()
    except self.MaxRetriesExceededError:
        return "gave up"


@app.task(autoretry_for=(Exception,), dont_autoretry_for=(KeyError,), retry_kwargs={"max_retries": 4}, retry_backoff=True)
def flaky(kind):
    said.append(kind)
    raise {"value": ValueError, "key": KeyError}[kind]("broken")


@app.task
def unbound(text):
    try:
        raise OSError(text)
    except OSError as exc:
        raise unbound.retry(exc=exc, max_retries=1)


class Told(Task):
    max_retries = 1

    def before_start(self, task_id, args, kwargs):
        said.append("before_start")

    def on_success(self, retval, task_id, args, kwargs):
        said.append(("on_success", retval, list(args), dict(kwargs)))

    def on_failure(self, exc, task_id, args, kwargs, einfo):
        said.append(("on_failure", repr(exc), "Traceback" in str(einfo)))

    def on_retry(self, exc, task_id, args, kwargs, einfo):
        said.append(("on_retry", repr(exc)))

    def after_return(self, status, retval, task_id, args, kwargs, einfo):
        said.append(("after_return", status))


@app.task(base=Told, bind=True)
def told(self, how):
    if how == "retry":
        self.retry(exc=ValueError(how))
    if how == "fail":
        raise ValueError(how)
    return how


class InContext(Task):
    def __call__(self, *args, **kwargs):
        said.append("entered")
        return super().__call__(*args, **kwargs)


@app.task(base=InContext, bind=True)
def within(self, context):
    return [context, self.request.called_directly]


class Written(Task):
    name = "written"

    def run(self, a):
        return a * 2


written = app.register_task(Written())


@app.task
def outer():
    return add(1, 2), add.request.id, outer.request.called_directly


@app.task
def ignoring():
    raise Ignore()


@app.task
def rejecting():
    raise Reject("no", requeue=False)
"""


def ended(call: Callable[[], Any]) -> tuple[Any, ...]:
    """What a caller sees of it."""
    try:
        result = call()
    except Exception as error:
        return "raised", type(error).__name__
    return (*(getattr(result, name)() for name in ("ready", "successful", "failed")), result.state, repr(result.result))


@pytest.fixture(params=["celery", "quorate.celery"])
def door(request: pytest.FixtureRequest) -> str:
    chosen: str = request.param
    return chosen


def application(door: str) -> ModuleType:
    module = ModuleType("shop_" + door.replace(".", "_"))
    sys.modules[module.__name__] = module
    exec(compile(SOURCE.replace("DOOR", door), module.__name__, "exec"), module.__dict__)
    return module


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[ModuleType, ModuleType]]:
    state = import_module("celery._state")
    import_module("celery.app.builtins")
    finalizers = set(state._on_app_finalizers)
    made = application("celery"), application("quorate.celery")
    made[0].app.finalize()
    # Otherwise Celery adds these tasks to every later application, and Quorate warns of the shared one.
    state._on_app_finalizers &= finalizers
    yield made
    # With work stealing, a process can set this fixture up again, and Celery warns if any application has the name.
    for app in state._get_active_apps():
        app._tasks.pop("named", None)
    for one in made:
        del sys.modules[one.__name__]


CALLS: dict[str, Callable[[Any], Any]] = {
    "delay": lambda shop: shop.add.delay(2, 3),
    "by name": lambda shop: shop.add.delay(a=2),
    "wrong arguments": lambda shop: shop.add.delay(),
    "too many": lambda shop: shop.add.delay(1, 2, 3),
    "apply_async": lambda shop: shop.add.apply_async((2,), {"b": 5}, countdown=30, expires=60, priority=3, queue=None),
    "apply": lambda shop: shop.add.apply((2, 3)),
    "signature": lambda shop: shop.add.s(2).delay(3),
    "immutable signature": lambda shop: shop.add.si(2, 3).apply_async(),
    "signature by name": lambda shop: shop.add.signature((2, 3)).apply(),
    "shared": lambda shop: shop.shared.delay(b=1, context=2),
    "retried": lambda shop: shop.stubborn.delay(2),
    "retried too often": lambda shop: shop.stubborn.delay(3),
    "no more retries": lambda shop: shop.gives_up.delay(),
    "retry without bind": lambda shop: shop.unbound.delay("x"),
    "retried by itself": lambda shop: shop.flaky.delay("value"),
    "not retried": lambda shop: shop.flaky.delay("key"),
    "told of success": lambda shop: shop.told.delay("well"),
    "told of failure": lambda shop: shop.told.delay("fail"),
    "told of retries": lambda shop: shop.told.delay("retry"),
    "a class around": lambda shop: shop.within.delay(context={"a": 1}),
    "a class": lambda shop: shop.written.delay(4),
    "task in a task": lambda shop: shop.outer.delay(),
    "ignored": lambda shop: shop.ignoring.delay(),
    "rejected": lambda shop: shop.rejecting.delay(),
    "thrown": lambda shop: shop.flaky.apply(("key",), throw=True),
    "retry thrown": lambda shop: shop.stubborn.apply((1,), throw=True),
    "get of a failure": lambda shop: shop.told.delay("fail").get(),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_call_ends_as_it_does_there(both: tuple[ModuleType, ModuleType], name: str) -> None:
    seen = []
    for shop in both:
        shop.said.clear()
        seen.append((ended(lambda shop=shop: CALLS[name](shop)), list(shop.said)))  # type: ignore[misc]
    assert seen[1] == seen[0]


def test_a_function_is_called_directly(both: tuple[ModuleType, ModuleType]) -> None:
    for shop in both:
        assert shop.add(2, 3) == 5
        assert shop.within({"b": 2}) == [{"b": 2}, True]
        with pytest.raises(ConnectionError):
            shop.stubborn(1)


def test_names_are_the_same(both: tuple[ModuleType, ModuleType]) -> None:
    theirs, ours = both
    for name in ("add", "shared", "stubborn", "written", "told"):
        assert getattr(ours, name).name == getattr(theirs, name).name.replace("shop_celery", "shop_quorate_celery")


def test_a_group_has_the_results_of_all(both: tuple[ModuleType, ModuleType]) -> None:
    for shop in both:
        done = shop.group(shop.add.s(n, n) for n in range(4))()
        assert (done.get(), done.successful(), len(done), done.completed_count()) == ([0, 2, 4, 6], True, 4, 4)


def configured(door: str, *sources: dict[str, Any], namespace: str | None = "CELERY") -> Any:
    app = import_module(door).Celery("configured", set_as_current=False)
    for source in sources:
        app.config_from_object(SimpleNamespace(**source), namespace=namespace)
    return app


@pytest.mark.parametrize("namespace", ["CELERY", None])
def test_old_setting_names_apply(door: str, namespace: str | None) -> None:
    old = {
        "CELERY_ACKS_LATE": True,
        "CELERYBEAT_SCHEDULE": {"a": 1},
        "CELERY_ALWAYS_EAGER": True,
        "CELERYD_TASK_TIME_LIMIT": 7,
        "CELERY_REJECT_ON_WORKER_LOST": True,
        "CELERY_DEFAULT_PRIORITY": 8,
    }
    conf = configured(door, old, namespace=namespace).conf
    seen = conf.task_acks_late, conf.beat_schedule, conf.task_always_eager, conf.task_time_limit
    assert (*seen, conf.task_reject_on_worker_lost, conf.task_default_priority) == (True, {"a": 1}, True, 7, True, 8)


def test_a_prefixed_name_wins_over_an_old_one_and_an_assignment_over_both(door: str) -> None:
    app = configured(door, {"CELERY_TASK_TIME_LIMIT": 1, "CELERYD_TASK_TIME_LIMIT": 2, "task_soft_time_limit": 3})
    assert (app.conf.task_time_limit, app.conf.task_soft_time_limit) == (1, 3)
    app.conf.update(CELERY_TASK_TIME_LIMIT=4)
    assert app.conf.task_time_limit == 4


def test_the_last_source_of_settings_replaces_the_first(door: str) -> None:
    app = configured(door, {"CELERY_TASK_TIME_LIMIT": 1, "CELERY_TASK_ACKS_LATE": True}, {"CELERY_TASK_TIME_LIMIT": 2})
    assert (app.conf.task_time_limit, app.conf.task_acks_late) == (2, False)
    app.config_from_object(SimpleNamespace(CELERY_TASK_ACKS_LATE=True))
    assert (app.conf.task_time_limit, app.conf.task_acks_late) == (None, True)


@pytest.mark.parametrize(
    ("source", "zone"),
    [
        ({"TIME_ZONE": "Asia/Tokyo"}, "Asia/Tokyo"),
        ({"TIME_ZONE": "Asia/Tokyo", "CELERY_TIMEZONE": "Europe/Berlin"}, "Europe/Berlin"),
        ({}, "UTC"),
    ],
)
def test_schedules_and_now_use_the_zone_of_django(door: str, source: dict[str, Any], zone: str) -> None:
    app = configured(door, source)
    assert (str(app.timezone), str(app.now().tzinfo)) == (zone, zone)
    if door == "celery":
        assert str(import_module("celery.schedules").crontab(hour=2, minute=0, app=app).tz) == zone
        return
    nightly = app.task(name="configured.nightly")(configured)
    app.conf.beat_schedule = {"nightly": {"task": nightly.name, "args": [""], "schedule": crontab(hour=2, minute=0)}}
    with in_memory() as client:
        app.sync_schedules()
        assert [(one.cron, one.zone) for one in client.schedules.list()] == [("0 2 * * *", zone)]


@pytest.mark.parametrize("name", ["a", "shop.tasks"])
def test_a_task_logger_keeps_its_name_below_celery_task(door: str, name: str) -> None:
    name = f"{name}_{door.replace('.', '_')}"
    logger = import_module(f"{door}.utils.log").get_task_logger(name)
    assert (logger is logging.getLogger(name), logger.parent.name) == (True, "celery.task")
