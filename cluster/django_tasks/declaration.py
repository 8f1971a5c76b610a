"""Declares each Django task as a handler, named by its module path, and finds the tasks of a project.

A Kafka record can select only a handler that is already declared. No name from a record or a result ID is ever
imported, so neither can make a process load other code.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import django
from django.apps import apps
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import autodiscover_modules

from quorate.cluster.django_tasks import api
from quorate.cluster.django_tasks.task_run import TaskRun
from quorate.executor import Context, HandlerError, Retry, TaskDied, handler
from quorate.executor.internal_api import DEATHS, hidden_arguments

F = TypeVar("F", bound=Callable[..., Any])

# As with Django's own backends, an exception fails the task. Only a worker crash is retried, with the number of
# attempts that Quorate allows for crashes by default (`DEATHS`).
RETRY = Retry(max_attempts=1, on={TaskDied: Retry(max_attempts=DEATHS)})
OPTIONS = frozenset(inspect.signature(handler).parameters) - {"function", "name", "batch"}
_ATTRIBUTE = "quorate_handler_options"

declared: dict[str, Any] = {}  # Django's `Task` objects, by module path


def handler_options(**options: Any) -> Callable[[F], F]:
    """Set the retry policy, guarantee and other handler options of a Django task. Write it below `@task`.

    ```python
    @task
    @handler_options(retry=Retry(max_attempts=5), timeout_s=30)
    def send_mail(to): ...
    ```

    Other backends ignore the options, so the task still works with them.

    Args:
        **options: Any options of `@handler` except `name` and `batch`. They override the backend's `HANDLER_OPTIONS`.

    Returns:
        A decorator that returns the function itself.

    Raises:
        HandlerError: An option is unknown, or the decorator is written above `@task`.
    """
    require_known(options)

    def decorate(function: F) -> F:
        if not inspect.isfunction(function):
            raise HandlerError("@handler_options must decorate a function: write it below @task")
        setattr(function, _ATTRIBUTE, options)
        return function

    return decorate


def require_known(options: Mapping[str, Any]) -> None:
    """Raise `HandlerError` for an option that a Django task cannot have."""
    if unknown := options.keys() - OPTIONS:
        raise HandlerError(f"{min(unknown)!r} is not an option of a Django task: use {', '.join(sorted(OPTIONS))}")


def declare(task: Any, defaults: Mapping[str, Any]) -> None:
    """Declare the handler of `task`, unless its function already has one. Raises `InvalidTask` or `HandlerError`."""
    name = task.module_path
    if name in declared and declared[name].func is task.func:
        return
    if task.name == "<lambda>":  # all lambdas of a module have one name, so a worker could run the wrong one
        raise api.InvalidTask(f"{name} cannot be a task: define a function with def")

    # `context` is positional-only, so that the task can have a keyword argument of that name.
    def entry(context: Context, /, *args: Any, **kwargs: Any) -> Any:
        return TaskRun(task, context, args, kwargs).run()

    async def async_entry(context: Context, /, *args: Any, **kwargs: Any) -> Any:
        return await TaskRun(task, context, args, kwargs).run_async()

    function: Callable[..., Any] = async_entry if inspect.iscoroutinefunction(task.func) else entry
    function.__module__, function.__qualname__ = "quorate.django_tasks", name
    # `@handler_options` overrides the backend's defaults.
    options: dict[str, Any] = {"retry": RETRY, **defaults, **getattr(task.func, _ATTRIBUTE, {})}
    options["hide_arguments"] = hidden_arguments(name, task.func, options.get("hide_arguments", False))
    handler(name=name, **options)(function)
    declared[name] = task


def load_tasks() -> None:
    """Set up Django if necessary, and import the `tasks` module of every installed app."""
    if os.environ.get("DJANGO_SETTINGS_MODULE") and not apps.ready and not apps.app_configs:
        django.setup()
    if not apps.ready:
        raise ImproperlyConfigured("Django is not set up: set DJANGO_SETTINGS_MODULE to load the project's tasks")
    autodiscover_modules("tasks")
