"""`QuorateBackend`: the class that Django's `TASKS` setting names.

Each Django task is declared as a Quorate handler. A result ID contains the task's key and is signed with Django's
`SECRET_KEY`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Any

from django.apps import apps
from django.conf import settings
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from django.utils import timezone

from quorate.cluster.client.submitting.new_tasks import call_task
from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.django_tasks import api, results
from quorate.cluster.django_tasks.declaration import declare, declared, load_tasks, require_known
from quorate.cluster.django_tasks.records import Call, to_stored
from quorate.cluster.django_tasks.result_ids import ResultId, verified
from quorate.cluster.values.task import NewTask

if TYPE_CHECKING:
    from quorate.cluster.client.client import Client
    from quorate.cluster.outbox.outbox import Outbox

IMMEDIATELY, ON_COMMIT, OUTBOX = MODES = ("immediately", "on-commit", "outbox")
DEFAULTS: dict[str, Any] = {"API": "", "ENQUEUE": IMMEDIATELY, "DATABASE": DEFAULT_DB_ALIAS, "HANDLER_OPTIONS": {}}


class QuorateBackend(api.BaseTaskBackend):  # type: ignore[misc]
    """A backend for `django.tasks` and `django-tasks` that runs tasks on a Quorate cluster.

    ```python
    TASKS = {"default": {"BACKEND": "quorate.django_tasks.QuorateBackend", "OPTIONS": {"ENQUEUE": "on-commit"}}}
    ```

    Args:
        alias: The backend's name in `TASKS`.
        params: Its entry in `TASKS`. The `OPTIONS` are `API` (the nodes' addresses), `ENQUEUE` (`immediately`,
            `on-commit` or `outbox`), `DATABASE` (the alias of the database whose transaction the last two follow) and
            `HANDLER_OPTIONS` (the options with which tasks are declared as handlers).

    Raises:
        ImproperlyConfigured: An option is unknown, or `ENQUEUE` is invalid.
        HandlerError: `HANDLER_OPTIONS` has an unknown option.
    """

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        self._options = DEFAULTS | dict(self.options)
        if unknown := self._options.keys() - DEFAULTS.keys():
            raise ImproperlyConfigured(
                f"TASKS[{alias!r}] has the unknown option {min(unknown)!r}: use {', '.join(DEFAULTS)}"
            )
        if (mode := self._options["ENQUEUE"]) not in MODES:
            raise ImproperlyConfigured(f"TASKS[{alias!r}] has ENQUEUE={mode!r}: use one of {', '.join(MODES)}")
        require_known(self._options["HANDLER_OPTIONS"])

    @property
    def client(self) -> Client:
        """The `Client` of this backend's cluster, which all threads share."""
        return _client(self._options["API"] or getattr(settings, "QUORATE_API", ""))

    def validate_task(self, task: Any) -> None:
        """Validate a task and declare its handler. Django calls this whenever it creates a `Task`.

        Args:
            task: The task.

        Raises:
            InvalidTask: Django's rules do not allow the task, or its function is a lambda.
            HandlerError: A handler option is invalid.
        """
        super().validate_task(task)
        declare(task, self._options["HANDLER_OPTIONS"])

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Submit a task now, after the current transaction commits, or through the outbox, as `ENQUEUE` selects.

        Args:
            task: The task.
            args: Its positional arguments.
            kwargs: Its keyword arguments.

        Returns:
            A `TaskResult` with the status `READY`.

        Raises:
            TypeError: An argument cannot be converted to JSON.
            QuorateError: The submit failed; see `Client.submit`.
        """
        self.validate_task(task)
        now_ms = wall_clock_ms()
        secret, *_former_secrets = results.signing_secrets()
        result = results.new_result(task, "", now_ms, args, kwargs)  # its ID is set below, once the key is known
        new_task = _new_task(task, to_stored(result.args), to_stored(result.kwargs), now_ms)
        mode, database, client = self._options["ENQUEUE"], self._options["DATABASE"], self.client
        if mode == OUTBOX:
            with transaction.atomic(using=database):
                key = _outbox(client).submit_call(connections[database], new_task) or 0  # 0 if no node issued one
        elif mode == ON_COMMIT:
            [key] = client.reserve(1)  # the ID is needed now, but the submit happens after the commit
        else:
            key = client.submit_call(new_task).key
        results.update(result, id=ResultId(task.module_path, key, now_ms).signed(secret))

        def committed() -> None:
            if mode == ON_COMMIT:
                client.submit_call(replace(new_task, key=key))
            api.signals.task_enqueued.send(type(self), task_result=result)

        if mode == IMMEDIATELY:
            committed()
        else:
            transaction.on_commit(committed, using=database)
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the current result of a task, without waiting for the task to finish.

        Args:
            result_id: The `id` of a `TaskResult`.

        Returns:
            A new `TaskResult`.

        Raises:
            TaskResultDoesNotExist: The ID is not valid for this project, or the result has expired.
            QuorateError: The cluster could not be queried.
        """
        result_id = str(result_id)
        if (parsed_id := verified(result_id, list(declared), results.signing_secrets())) is None:
            load_tasks()  # this process may not have imported the task yet
            parsed_id = verified(result_id, list(declared), results.signing_secrets())
        if parsed_id is None:
            raise api.TaskResultDoesNotExist(f"{result_id[:64]!r} is not the ID of a task of this project")
        if not parsed_id.key:
            raise api.TaskResultDoesNotExist(
                "the task was written to the outbox while the cluster was unavailable, so its ID contains no key"
            )
        task = declared[parsed_id.name]
        if task.backend != self.alias:  # `TaskResult.refresh` asks the task's backend, which must be this one
            is_queue_valid = not self.queues or task.queue_name in self.queues
            task = task.using(backend=self.alias, queue_name=None if is_queue_valid else min(self.queues))
        return results.fetch(self.client, task, result_id, parsed_id)

    def check(self, **kwargs: Any) -> list[Any]:
        """Return the errors for `manage.py check`.

        Args:
            **kwargs: The arguments of Django's system checks.
        """
        if self._options["ENQUEUE"] != OUTBOX or apps.is_installed("quorate.cluster.outbox.django_app"):
            return []
        hint = 'Add "quorate.outbox" to INSTALLED_APPS, and run manage.py migrate.'
        return [checks.Error(f"TASKS[{self.alias!r}] needs the outbox table.", hint=hint, id="quorate.E001")]


def _new_task(task: Any, args: Sequence[Any], kwargs: dict[str, Any], now_ms: int) -> NewTask:
    """Build the Quorate task. Django's queue name becomes its `kind`, and the original options its `metadata`."""
    at = task.run_after
    if at is not None and timezone.is_naive(at):  # allowed without USE_TZ
        at = timezone.make_aware(at, timezone.get_default_timezone())
    new_task = call_task(
        task.module_path,
        tuple(args),
        kwargs,
        at=at,
        priority="high" if task.priority > 0 else "low" if task.priority < 0 else "normal",
        kind="" if task.queue_name == api.DEFAULT_QUEUE else task.queue_name,
    )
    call = Call(
        backend=task.backend,
        queue_name=task.queue_name,
        priority=int(task.priority),
        run_after_ms=new_task.at_ms,
        enqueued_ms=now_ms,
    )
    return replace(new_task, metadata=call.encode())


# Django creates a backend for each thread and async context, so the client and the outbox are cached here. They
# are imported on first use, because most workers submit nothing and gRPC costs each one 20 MB.
@cache
def _client(addresses: str) -> Client:
    from quorate.cluster.client.client import Client

    return Client(addresses)


@cache
def _outbox(client: Client) -> Outbox:
    from quorate.cluster.outbox.outbox import Outbox

    return Outbox(client)
