"""What a submit writes: records with a header that names their queue."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.members.handler_directory import EMPTY_DIRECTORY
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.values.formats.delayed_record import decode_delayed
from quorate.cluster.values.formats.envelope import TENANT, Envelope, decode_envelope, tenant_of
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.task import Submitted
from quorate.consensus import KeyService
from quorate.executor import Guarantee, Handler

DIGEST = tenant_digest("acme")
TASK = replace(new_task("mail", [1]), kind="bulk", priority="high", tenant="acme")


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KeyService]:
    folder: Path = tmp_path_factory.mktemp("ledger")
    service = KeyService(f"127.0.0.1:{free_ports(1)[0]}", [], folder)
    service.start()
    service.barrier(timeout_s=30)
    yield service
    service.stop()


def submits(keys: KeyService) -> Submits:
    known = KnownHandlers(
        {"mail": Handler(name="mail")}, lambda: EMPTY_DIRECTORY, OperatorRules, tuple, Guarantee.AT_LEAST_ONCE
    )
    return Submits(
        Routes("t", known, lane_for=lambda handler, kind: "io-long", max_backlog_s=lambda: 1e9),
        keys,
        None,  # preparing a record needs no producer
        OtherNodes(keys),
    )


def accepted(prepared: tuple[str, bytes] | Submitted) -> tuple[str, bytes]:
    assert not isinstance(prepared, Submitted), prepared
    return prepared


def test_the_header_names_the_queue_and_only_a_delayed_task_has_the_tenant_in_its_envelope(keys: KeyService) -> None:
    topic, record = accepted(submits(keys).prepare(replace(TASK, expires_s=60.0)))
    queue, envelope = decode_logged(record)
    assert (topic, queue) == ("t.tasks", QueueId("mail", "bulk", "high", "io-long", DIGEST, expires=True))
    assert TENANT not in decode_envelope(envelope).options
    _, record = accepted(submits(keys).prepare(replace(TASK, delay_s=60.0)))
    assert tenant_of(decode_envelope(decode_delayed(record).value).options) == DIGEST


def test_the_retry_of_a_dead_task_keeps_its_tenant_and_priority(keys: KeyService) -> None:
    dead = Envelope(handler="mail", kind="", arguments=TASK.arguments, submitted_ms=1, options={TENANT: DIGEST})
    queue, _ = decode_logged(accepted(submits(keys).routes.prepare_retry(dead, "low"))[1])
    assert queue == QueueId("mail", "", "low", "io-long", DIGEST)


def test_a_kind_that_would_not_fit_in_a_header_is_refused(keys: KeyService) -> None:
    refusal = submits(keys).prepare(replace(TASK, kind="k" * 100_000))
    assert isinstance(refusal, Submitted)
    assert "a kind of 100000 characters" in (refusal.error or "")
