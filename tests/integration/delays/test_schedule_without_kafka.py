"""While Kafka is unavailable, the firings of a schedule wait, and this is logged once."""

import threading
import time
from contextlib import ExitStack

import pytest

from quorate.cluster.kafka.writing.producer import Producers, TaskProducer
from quorate.cluster.node.limits.operator_rules import NO_RULES
from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.schedules.scheduler import ScheduleRunner
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.submitting.submits import Submits
from quorate.executor import Guarantee, Handler
from tests.integration.delays.test_paused_schedule import harness  # noqa: F401
from tests.waiting import until

pytestmark = pytest.mark.slow


def test_held_firings_are_logged_once_and_a_schedule_in_the_future_is_rewound(harness, caplog):  # noqa: F811
    keys, failures = harness.keys, []
    keys.command(harness.decision())  # an hour from now, as if by a wrong clock
    keys.command(harness.decision())
    with ExitStack() as stops:
        producer = TaskProducer("127.0.0.1:1", acks="all", name="test")
        stops.callback(producer.stop, 0.5)
        known = KnownHandlers(
            {"h": Handler(name="h")}, lambda: EMPTY_DIRECTORY, lambda: NO_RULES, tuple, Guarantee.AT_LEAST_ONCE
        )
        submits = Submits(
            Routes("t", known, lane_for=lambda handler, kind: "cpu-short", max_backlog_s=lambda: 1e9),
            keys,
            Producers(producer, producer, producer),
            OtherNodes(keys),
        )
        scheduler = ScheduleRunner(
            keys.leader(), harness.table, threading.Event(), keys, submits, producer, failed=failures.append
        )
        scheduler.start()
        stops.callback(scheduler.stop)
        until(lambda: "schedule_held" in caplog.text, "the schedule is held")
    assert (caplog.text.count("Kafka did not acknowledge"), failures) == (1, [])
    assert harness.state().decided_through_ms <= time.time() * 1000
