"""The backend's behavior, as tests for Django's own runner. `Shared` holds on a real and on an in-memory cluster."""

from __future__ import annotations

import asyncio
import socket
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase, override_settings
from django.utils import timezone

from probes import tasks
from quorate import HandlerError, Refused, TaskState, TaskTimedOut, WasCancelled, new_task, testing
from quorate.cluster.django_tasks import api
from quorate.cluster.django_tasks.result_ids import ResultId
from quorate.django_tasks import QuorateBackend, handler_options
from quorate.executor import encode_value
from quorate.executor.handlers.registry import registered
from quorate.outbox import Outbox

WITHIN_S = 40
backend = tasks.echo.get_backend()
anonymous = lambda: None  # noqa: E731


def key_of(result: Any) -> int:
    return int(result.id.partition("-")[0])


def refreshed(result: Any, is_reached: Callable[[Any], bool] = lambda result: result.is_finished) -> Any:
    deadline = time.monotonic() + WITHIN_S
    while not is_reached(result):
        assert time.monotonic() < deadline, result
        time.sleep(0.01)
        result.refresh()
    return result


def relay() -> None:
    Outbox(backend.client).relay(connection.copy).run_once()


class Shared:
    client: Any  # Django's test client

    def test_the_example_counts_words(self) -> None:
        result_id = self.client.post("/reports", {"text": "to be or to"}).json()["id"]
        refreshed(backend.get_result(result_id))
        answer = {"status": "SUCCESSFUL", "words": {"to": 2, "be": 1, "or": 1}}
        assert self.client.get(f"/reports/{result_id}").json() == answer
        assert self.client.get("/reports/1").status_code == 404

    def test_a_result_has_the_value_arguments_and_times(self) -> None:
        enqueued = tasks.echo.enqueue((1, 2), context="mine", delay_s=b"text")
        assert (enqueued.status, enqueued.attempts) == ("READY", 0)
        result = tasks.echo.get_result(refreshed(enqueued).id)
        arguments = [[[1, 2]], {"context": "mine", "delay_s": "text"}]
        assert result.return_value == enqueued.return_value == [result.args, result.kwargs] == arguments
        assert (result.status, result.attempts, result.errors) == ("SUCCESSFUL", 1, [])
        assert result.enqueued_at <= result.started_at == result.last_attempted_at <= result.finished_at

    def test_all_json_keys_and_large_integers_are_accepted(self) -> None:
        enqueued = tasks.echo.enqueue({None: 1, True: 2, 0.5: 3, 7: 4}, big=[2**70, -(10**40)])
        result = backend.get_result(refreshed(enqueued).id)
        arguments = [[{"null": 1, "true": 2, "0.5": 3, 7: 4}], {"big": [2**70, -(10**40)]}]
        assert repr(result.return_value) == repr([result.args, result.kwargs]) == repr(arguments)
        assert backend.get_result(refreshed(tasks.count_by.enqueue([None, "a", None])).id).return_value == {
            "null": 2,
            "a": 1,
        }
        with pytest.raises(TypeError, match="same JSON text"):
            tasks.echo.enqueue({None: 1, "null": 2})

    def test_large_arguments_are_not_stored_with_the_result(self) -> None:
        result = backend.get_result(refreshed(tasks.echo.enqueue("x" * 500_000)).id)
        assert (result.args, result.return_value) == ([], [["x" * 500_000], {}])

    def test_the_context_describes_the_call(self) -> None:
        result = refreshed(tasks.describe.using(priority=7, queue_name="mail").enqueue(5))
        run, using = ["RUNNING", 1, [5]], [7, "mail", "default"]
        assert result.return_value == {
            "id": result.id,
            "key": key_of(result),
            "kind": "mail",
            "run": run,
            "using": using,
        }

    def test_an_async_task_runs_and_is_awaited(self) -> None:
        result = refreshed(asyncio.run(tasks.add_later.aenqueue(2, 3)))
        assert asyncio.run(tasks.add_later.aget_result(result.id)).return_value == [5, 1]
        assert refreshed(tasks.add_later.enqueue(2, "3")).errors[0].exception_class is TypeError

    def test_an_exception_fails_the_task_without_a_retry(self) -> None:
        result = backend.get_result(refreshed(tasks.fail.enqueue("tea")).id)
        [error] = result.errors
        assert (result.status, result.attempts, result.args) == ("FAILED", 1, ["tea"])
        assert error.exception_class is tasks.OutOfStock
        assert "raise OutOfStock(item)" in error.traceback
        assert result.finished_at is not None

    def test_a_retry_policy_adds_attempts(self) -> None:
        recovers, gives_up = tasks.fail_before.enqueue(3), tasks.fail_before.enqueue(4)
        assert (refreshed(recovers).return_value, recovers.attempts) == ("at last", 3)
        assert (refreshed(gives_up).status, gives_up.attempts) == ("FAILED", 3)
        assert "attempt 3" in gives_up.errors[0].traceback

    def test_a_postponed_task_is_ready_again(self) -> None:
        refreshed(tasks.postpone.enqueue(), lambda result: (result.status, result.attempts) == ("READY", 1))

    def test_a_value_that_cannot_be_stored_fails_the_task_without_a_retry(self) -> None:
        for how, name in (("object", "TypeError"), ("large", "PayloadError")):
            result = refreshed(tasks.return_badly.enqueue(how))
            assert (result.status, result.attempts, result.errors[0].exception_class.__name__) == ("FAILED", 1, name)

    def test_a_timeout_is_an_error(self) -> None:
        assert refreshed(tasks.overrun.enqueue()).errors[0].exception_class is TaskTimedOut

    def test_a_check_receives_the_arguments(self) -> None:
        checked, ran = (refreshed(tasks.pay.enqueue(order)) for order in (1, 2))
        assert (checked.status, ran.return_value) == ("SUCCESSFUL", "paid now")
        with self.assertRaisesMessage(ValueError, "no run has stored a return value"):
            _ = checked.return_value

    def test_run_after_delays_a_task_which_can_be_cancelled(self) -> None:
        due = timezone.now().replace(microsecond=0) + timedelta(hours=1)
        result = tasks.echo.using(run_after=due).enqueue()
        refreshed(result, lambda _: backend.client.status(key_of(result)).state is TaskState.DELAYED).refresh()
        assert (result.status, backend.client.status(key_of(result)).due_ms) == ("READY", due.timestamp() * 1000)
        backend.client.cancel([key_of(result)])
        assert refreshed(result).errors[0].exception_class is WasCancelled
        assert refreshed(tasks.echo.using(run_after=due - timedelta(days=1)).enqueue()).status == "SUCCESSFUL"

    def test_a_task_is_submitted_only_if_its_transaction_commits(self) -> None:
        for alias, queue in (("on-commit", "default"), ("outbox", "orders")):
            task = tasks.describe.using(backend=alias, queue_name=queue)
            with transaction.atomic():
                with transaction.atomic():
                    discarded = task.enqueue(1)
                    transaction.set_rollback(True)
                committed = task.enqueue(2)
                assert task.get_result(committed.id).status == "READY"
            without_transaction = task.enqueue(3)
            relay()
            for result in (refreshed(committed), refreshed(without_transaction)):
                assert (result.return_value["id"], result.return_value["using"]) == (result.id, [0, queue, alias])
            found = task.get_result(discarded.id)
            assert (found.status, found.backend) == ("READY", alias)

    def test_only_declared_tasks_can_be_submitted(self) -> None:
        for name in ("probes.tasks.undeclared", "this.s", "os:getpid"):
            with pytest.raises(Refused, match="no node has a handler"):
                backend.client.submit(name)
        assert "this" not in sys.modules

    def test_a_task_runs_whatever_its_metadata_says(self) -> None:
        for metadata in (b"", b"\xc1", encode_value({"backend": "this", "func": "this.s", "enqueued_ms": -1})):
            handle = backend.client.submit_call(replace(new_task(tasks.describe.module_path, [1]), metadata=metadata))
            described = handle.result(WITHIN_S)["return_value"]
            assert described["using"] == [0, "default", "default"]
            assert backend.get_result(described["id"]).status == "SUCCESSFUL"


class OnCluster(Shared, TransactionTestCase):
    def test_a_running_task_is_reported(self) -> None:
        path = Path(self.enterContext(tempfile.TemporaryDirectory())) / "go"
        result = refreshed(tasks.wait_for_file.enqueue(str(path)), lambda result: result.status == "RUNNING")
        assert result.attempts == 1
        path.touch()
        assert refreshed(result).return_value is None

    def test_a_worker_crash_repeats_a_task_unless_it_is_at_most_once(self) -> None:
        repeated = refreshed(tasks.crash_once.enqueue())
        assert (repeated.status, repeated.attempts) == ("SUCCESSFUL", 2)
        abandoned = refreshed(tasks.crash_at_most_once.enqueue())
        assert (abandoned.status, abandoned.attempts) == ("FAILED", 1)
        assert issubclass(abandoned.errors[0].exception_class, Exception)


class InNewProcess(TransactionTestCase):
    def test_the_result_of_a_task_that_was_not_imported_is_found(self) -> None:
        name = "probes.unimported.tasks.seven"
        key = backend.client.submit(name).key
        assert "probes.unimported.tasks" not in sys.modules
        result = backend.get_result(ResultId(name, key, 0).signed(settings.SECRET_KEY.encode()))
        assert (refreshed(result).return_value, result.task.name) == (7, "seven")

    def test_the_outbox_keeps_a_task_while_the_cluster_is_unavailable(self) -> None:
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))  # and does not listen
            with override_settings(QUORATE_API=f"127.0.0.1:{unused.getsockname()[1]}"):
                result = tasks.echo.using(backend="outbox", queue_name="orders").enqueue(1)
        with pytest.raises(api.TaskResultDoesNotExist, match="contains no key"):
            result.refresh()
        with testing.in_memory() as client:
            relay()
            assert [str(one) for one in client.submitted] == ["probes.tasks.echo(1)"]


class InTestTransaction(TestCase):
    def test_tasks_see_the_uncommitted_rows_of_the_test(self) -> None:
        cluster = self.enterContext(testing.in_memory())
        Outbox(cluster).submit(connection, "any")
        with self.captureOnCommitCallbacks(execute=True):
            result = tasks.count_rows.using(backend="on-commit").enqueue()
        cluster.run_all()
        assert refreshed(result).return_value == 1

    async def test_an_async_test_runs_async_tasks_eagerly(self) -> None:
        with testing.in_memory(at_once=True):
            result = await tasks.count_rows.aenqueue()
            await result.arefresh()
        assert result.return_value == 0


class InMemory(Shared, TransactionTestCase):
    def setUp(self) -> None:
        self.quorate = self.enterContext(testing.in_memory(at_once=True))

    def test_priorities_and_queues_become_options(self) -> None:
        self.quorate.at_once = False
        for priority in (100, 0, -1):
            tasks.echo.using(priority=priority).enqueue()
        tasks.echo.using(queue_name="mail").enqueue(1, to="ann")
        options = [{"priority": "high"}, {}, {"priority": "low"}, {"kind": "mail"}]
        assert [one.options for one in self.quorate.submitted] == options
        assert str(self.quorate.submitted[-1]) == "probes.tasks.echo(1, to='ann')"
        assert self.quorate.run_all().done == 4

    @override_settings(USE_TZ=False, TIME_ZONE="Asia/Tokyo")
    def test_naive_times_are_in_the_default_time_zone(self) -> None:
        result = tasks.echo.using(run_after=datetime.now() + timedelta(hours=1)).enqueue()
        self.quorate.advance(3000)
        assert backend.get_result(result.id).status == "READY"
        self.quorate.advance(601)
        assert result.enqueued_at <= refreshed(result).finished_at <= datetime.now()

    def test_signals_are_sent_and_a_broken_receiver_does_not_fail_the_task(self) -> None:
        self.quorate.at_once, sent = False, []

        def receive(sender: type, signal: Any, task_result: Any, **kwargs: Any) -> None:
            sent.append((sender, task_result.status))
            if signal is api.signals.task_finished:
                raise OSError("broken receiver")

        for signal in (api.signals.task_enqueued, api.signals.task_started, api.signals.task_finished):
            signal.connect(receive)
            self.addCleanup(signal.disconnect, receive)
        for task, args, end in (
            (tasks.echo, (), "SUCCESSFUL"),
            (tasks.fail, ("tea",), "FAILED"),
            (tasks.add_later, (1, 2), "SUCCESSFUL"),
            (tasks.add_later, (1, "2"), "FAILED"),
        ):
            with transaction.atomic():
                result = task.using(backend="on-commit").enqueue(*args)
                assert not sent
            with self.assertLogs("django.dispatch", "ERROR"):
                self.quorate.run_all()
            assert sent == [(QuorateBackend, status) for status in ("READY", "RUNNING", end)]
            assert refreshed(result).status == end
            sent.clear()

    def test_an_id_names_one_task_and_survives_a_key_rotation(self) -> None:
        result = tasks.echo.enqueue()
        with pytest.raises(Exception, match="Task does not match"):
            tasks.fail.get_result(result.id)
        with override_settings(SECRET_KEY="new", SECRET_KEY_FALLBACKS=[settings.SECRET_KEY]):
            assert tasks.echo.get_result(result.id).id == result.id
        with override_settings(SECRET_KEY="new"), pytest.raises(api.TaskResultDoesNotExist):
            backend.get_result(result.id)

    def test_a_key_that_the_node_does_not_know_yet_is_ready(self) -> None:
        result_id = ResultId(tasks.echo.module_path, 2**62, 0).signed(settings.SECRET_KEY.encode())
        assert backend.get_result(result_id).status == "READY"

    def test_a_tasks_options_extend_those_of_its_backend(self) -> None:
        declaration = registered()[tasks.with_defaults.module_path].declaration
        assert (declaration.timeout_s, declaration.max_running) == (77, 2)

    def test_mistakes_are_reported(self) -> None:
        with pytest.raises(TypeError, match="Unsupported type"):
            tasks.echo.enqueue(object())
        with pytest.raises(api.InvalidTask, match="with def"):
            tasks.task(anonymous)
        with pytest.raises(HandlerError, match="below @task"):
            handler_options(timeout_s=1)(tasks.echo)
        with pytest.raises(HandlerError, match="'retries' is not an option"):
            handler_options(retries=1)
        for options in ({"ENQUEUE": True}, {"ENQUEUE_ON_COMMIT": True}):
            with pytest.raises(ImproperlyConfigured, match="ENQUEUE"):
                QuorateBackend("default", {"OPTIONS": options})
        with_outbox = QuorateBackend("default", {"OPTIONS": {"ENQUEUE": "outbox"}})
        assert with_outbox.check() == []
        with self.modify_settings(INSTALLED_APPS={"remove": "quorate.outbox"}):
            assert [error.id for error in with_outbox.check()] == ["quorate.E001"]
        assert self.quorate.submitted == []
