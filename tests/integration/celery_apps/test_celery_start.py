"""What `--celery-app` reports about an application at its start."""

from __future__ import annotations

import pytest
from celery import Celery, Task, bootsteps, signals
from celery.worker import WorkController

from quorate.cluster.celery_apps.differences import check_differences


class Batches(Task):
    def Strategy(self, app, consumer):
        raise NotImplementedError


def count(requests):
    pass


class Probe(bootsteps.Step):
    pass


class Unstarted(WorkController):
    """Has the settings of a worker, without the effects that building one has on this process."""

    def __init__(self, app):
        self.app = app
        self.setup_defaults()


@pytest.fixture
def app():
    with Celery(set_as_current=False, fixups=[]) as created:
        yield created


def test_a_plain_application_gets_no_warning(app, caplog):
    check_differences(Unstarted(app))
    assert caplog.messages == []


def test_each_ignored_feature_names_celerys_worker(app, caplog):
    settings = {
        "worker_max_memory_per_child": 200_000,
        "worker_pool": "gevent",
        "worker_send_task_events": True,
        "worker_task_log_format": "%(message)s",
    }
    app.conf.update(settings)
    app.steps["worker"].add(Probe)

    def beat(**_):
        pass

    signals.heartbeat_sent.connect(beat)
    try:
        check_differences(Unstarted(app))
    finally:
        signals.heartbeat_sent.disconnect(beat)
    for feature, message in zip(["Probe", *settings, "heartbeat_sent"], caplog.messages, strict=True):
        assert feature in message
        assert "`celery worker`" in message


def test_a_task_with_its_own_strategy_is_named_unless_it_is_routed_elsewhere(app, caplog):
    app.task(name="count", base=Batches, shared=False)(count)
    app.conf.task_routes = {"count": {"queue": "batched"}}
    app.amqp.queues.select(["celery"])
    check_differences(Unstarted(app))
    assert caplog.messages == []
    app.amqp.queues.select(["celery", "batched"])
    check_differences(Unstarted(app))
    [message] = caplog.messages
    assert message.startswith("task count has its own Strategy")
    assert "`celery worker`" in message


def test_the_order_of_queues_and_a_retry_after_a_lost_process_are_named(app, caplog):
    app.conf.broker_transport_options = {"queue_order_strategy": "priority"}
    app.task(name="count", retry_on_worker_lost=True, shared=False)(count)
    app.amqp.queues.select(["celery", "bulk"])
    check_differences(Unstarted(app))
    for feature, message in zip(["retry_on_worker_lost", "queue_order_strategy"], caplog.messages, strict=True):
        assert feature in message
