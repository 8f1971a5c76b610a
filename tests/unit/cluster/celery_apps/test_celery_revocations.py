"""A node decides whether a Celery message is revoked from the task's arguments alone."""

from __future__ import annotations

import subprocess
import sys
from datetime import UTC, date, datetime, time
from decimal import Decimal
from uuid import UUID

import pytest

from quorate.cluster.celery_apps.messages import task_of
from quorate.cluster.values.celery_revocations import (
    NOT_REVOKED,
    REVOKED,
    id_revocation,
    stamp_revocations,
    with_verdicts,
)
from quorate.executor import Task, encode_arguments


def published(task_id="a", **headers):
    new = task_of("gpu", {"body": b"\xff", "headers": {"task": "shop.add", "id": task_id, **headers}, "properties": {}})
    return Task(1, 1, 1, new.handler, new.arguments)


def verdict(task, *revocations):
    stored = {each.encode() for each in revocations}
    [judged] = with_verdicts([task], lambda revocation: revocation.encode() in stored)
    assert judged._replace(metadata=task.metadata) == task
    return judged.metadata


@pytest.mark.parametrize("task_id", ["a", 7, UUID(int=7)])
def test_a_message_is_revoked_by_its_id(task_id):
    assert verdict(published(task_id), id_revocation(task_id)) == REVOKED
    assert verdict(published(task_id), id_revocation("other")) == NOT_REVOKED


@pytest.mark.parametrize(
    "value", ["b7", 7, b"7", UUID(int=7), Decimal("0.7"), date(2027, 1, 7), time(7), datetime(2027, 1, 7, tzinfo=UTC)]
)
def test_a_message_is_revoked_by_any_value_of_a_stamp(value):
    for stamp in (value, ["\ud800", value]):
        task = published(stamps={"batch": stamp})
        assert verdict(task, *stamp_revocations({"batch": value})) == REVOKED
        assert verdict(task, *stamp_revocations({"other": value})) == NOT_REVOKED


def test_a_submitter_cannot_supply_the_verdict():
    assert verdict(published()._replace(metadata=NOT_REVOKED), id_revocation("a")) == REVOKED


@pytest.mark.parametrize(
    "message",
    [
        None,
        [1, 2],
        ["{", b""],
        ["[" * 100_000, b""],
        ["[]", b""],
        ['{"headers": {}}', b""],
        ['{"headers": {"id": "a", "stamps": 1}}', b""],
        ['{"headers": {"id": {"__type__": "decimal", "__value__": "x"}}}', b""],
    ],
    ids=lambda message: str(message)[:40],
)
def test_a_malformed_message_gets_no_verdict(message):
    assert verdict(Task(1, 1, 1, "shop.add@gpu", encode_arguments((), {"celery_message": message}))) == b""


@pytest.mark.parametrize("arguments", [b"", b"\xc1", encode_arguments((1,), {})])
def test_other_tasks_keep_their_metadata(arguments):
    for handler in ("mail", "mail@home"):
        assert verdict(Task(1, 1, 1, handler, arguments, metadata=b"own")) == b"own"


def test_a_node_needs_neither_celery_nor_kombu():
    script = "import sys, quorate.cluster.node.flow.tasks_in_flight; assert not {'celery', 'kombu'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", script], check=True)


def test_a_revocation_applies_only_in_its_namespace():
    staging = published()._replace(handler="shop.add@/2/gpu")
    assert verdict(staging, id_revocation("a"), f"/1/{id_revocation('a')}") == NOT_REVOKED
    assert verdict(staging, f"/2/{id_revocation('a')}") == REVOKED
    assert verdict(published(), f"/2/{id_revocation('a')}") == NOT_REVOKED
