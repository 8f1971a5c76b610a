"""Which aliases a partition's owner restores, and that it commits no offset before they are stored."""

from __future__ import annotations

from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from quorate.cluster.celery_apps.messages import task_of
from quorate.cluster.node.flow.inbox import FlowInbox
from quorate.cluster.node.submitting.alias_repair import AliasRepair, missing_aliases
from quorate.cluster.node.submitting.aliases import ROWS_MAX, AliasRow, AliasTable
from quorate.cluster.values.formats.envelope import ALIAS, Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.log_events import LogPartition, Scanned
from quorate.cluster.values.log.queues import QueueId
from tests.unit.cluster.clients.test_aliases import assign, context


def record(task_id, key=1, *, retries=0, **options):
    headers = {"task": "shop.add", "id": task_id, "retries": retries}
    task = task_of("celery", {"body": b"", "headers": headers, "properties": {"quorate": options}})
    envelope = Envelope(handler=task.handler, arguments=task.arguments, submitted_ms=500, options={ALIAS: task_id})
    return RecordGroup(QueueId(task.handler), [0], [encode_key(key)], [encode_envelope(envelope)])


def test_an_alias_is_missing_unless_it_names_the_task_or_a_later_one():
    assign(table := AliasTable(), [AliasRow("stored", 1, 400), AliasRow("earlier", 2, 400), AliasRow("later", 2, 600)])
    records = map(record, ["stored", "earlier", "later", "lost"])
    assert list(missing_aliases(records, table, 1000)) == [AliasRow("earlier", 1, 500), AliasRow("lost", 1, 500)]


@pytest.mark.parametrize(
    "group",
    [
        record("a retry", retries=1),
        record("maybe a duplicate", unique="order-7"),
        record("damaged")._replace(values=[b"QT"]),
        record("no key")._replace(keys=[b""]),
    ],
)
def test_only_an_alias_that_may_have_been_gathered_is_restored(group):
    assert list(missing_aliases([group], AliasTable(), 1000)) == []


def test_a_flush_waits_for_the_missing_aliases_and_offers_them_again_after_a_failure():
    table, offers, on_disk = AliasTable(), [], Future()
    table.changes.apply(table.changes.first_command(), context(0))

    def propose(command, timeout_s):
        offers.append((command, Future()))
        return offers[-1][1]

    def commit_next():
        command, future = offers.pop(0)
        future.set_result(table.changes.apply(command, context(0)))

    repair = AliasRepair(SimpleNamespace(command_future=propose), table, FlowInbox(), print)
    repair.stop()  # so that only a flush offers
    repair.put(Scanned(LogPartition("tasks", 0, 1), [record(f"id{n}") for n in range(ROWS_MAX + 1)], 1, 0))
    failing = repair.flush(lambda: on_disk)
    offers.pop()[1].set_exception(error := TimeoutError())
    commit_next()
    assert failing.exception(0) is error
    second = repair.flush(lambda: on_disk)
    commit_next()
    assert (len(table), offers, second.done()) == (ROWS_MAX + 1, [], False)
    on_disk.set_result(None)
    assert (second.result(0), repair.flush(None).result(0)) == (None, None)
