"""The table of workers: guest sessions, the fencing of former hosts, and the retention of manifests."""

from __future__ import annotations

import pytest

from quorate.cluster.node.members import workers_table
from quorate.cluster.node.members.workers_table import CHUNK_BYTES, JUST_DECLARED_MS, OPCODE, REMEMBERED_MS, UNUSED_MAX
from quorate.consensus import operations
from tests.unit.cluster.workers.worker_ledger import DIGEST, SEAL, WorkerLedger


@pytest.fixture
def ledger():
    ledger = WorkerLedger()
    ledger.declare()
    return ledger


def test_a_worker_keeps_its_session_and_its_seal_when_it_moves(ledger):
    session = ledger.attach(1)
    assert ledger.attach(5, seal=b"other") == session
    assert ledger.table.workers[b"a"] == (session, 5, DIGEST, SEAL)
    assert dict(ledger.machine.sessions.items())[session].renewals == 1


def test_workers_with_one_name_have_separate_guest_sessions(ledger):
    first, second = ledger.attach(identity=b"a"), ledger.attach(identity=b"b")
    guests = {number: each.is_guest for number, each in ledger.machine.sessions.items() if each.open}
    assert guests == {1: False, first: True, second: True}


def test_a_worker_with_the_name_of_a_node_leaves_the_session_of_that_node_open(ledger):
    ledger.attach(name="host")
    assert ledger.machine.sessions.open(1)


def test_a_former_host_can_neither_act_nor_renew_nor_attach(ledger):
    session = ledger.attach(1)
    ledger.claim(session, 7)
    ledger.attach(2)
    before = list(ledger.machine.claims.all())
    for operation in (operations.claim([(8, 0)]), operations.release([(7, 1)]), operations.close_session(session)):
        assert "has moved" in ledger.act(session, 1, operation)
    assert list(ledger.machine.claims.all()) == before
    assert ledger.apply(workers_table.renew([(session, 1), (session, 2), (1, 0), (99, 1)])) == [
        False,
        True,
        False,
        False,
    ]
    assert ["later connection" in ledger.attach(epoch) for epoch in (1, 2)] == [True, True]


def test_a_closed_session_is_not_renewed_and_its_worker_gets_a_new_one(ledger):
    session = ledger.attach(1)
    ledger.claim(session, 7)
    ledger.close(session)
    assert ledger.apply(workers_table.renew([(session, 1)])) == [False]
    assert "is closed" in ledger.claim(session, 8)
    assert ledger.attach(2, seal=b"other") > session
    assert ledger.table.workers[b"a"].seal == SEAL


def test_a_worker_is_forgotten_once_its_session_is_closed_and_has_no_claims(ledger):
    idle, busy = ledger.attach(identity=b"idle"), ledger.attach(identity=b"busy")
    ledger.claim(busy, 7)
    ledger.close(idle)
    ledger.close(busy)
    ledger.attach(identity=b"new")
    assert ledger.table.workers.keys() == {b"busy", b"new"}


def test_a_snapshot_keeps_the_workers_their_fences_and_a_partial_manifest(ledger):
    session = ledger.attach(3)
    ledger.apply(workers_table.declare(b"partial", b"n", bytes(2 * CHUNK_BYTES))[0])
    copy = WorkerLedger()
    copy.machine.load(ledger.machine.freeze())
    assert (copy.table.workers, list(copy.table.manifests.items())) == (
        ledger.table.workers,
        list(ledger.table.manifests.items()),
    )
    assert [copy.table.is_current(session, epoch) for epoch in (2, 3)] == [False, True]
    assert dict(copy.machine.sessions.items())[session].is_guest


def test_an_unused_table_is_not_in_a_snapshot(ledger):
    unused = WorkerLedger()
    assert "not stored" in unused.attach()
    assert not any(name.startswith("workers") for name, _ in unused.machine.freeze())
    ledger.attach()
    ledger.machine.load(unused.machine.freeze())
    assert (ledger.table.workers, ledger.table.manifests) == ({}, {})


def test_two_hosts_can_store_one_manifest_concurrently(ledger):
    data = bytes(range(256)) * 400
    first, second, third = workers_table.declare(b"big", b"n", data)
    assert [ledger.apply(each) for each in (first, first)] == [None, None]
    assert "missing" in ledger.apply(third)
    assert "not stored" in ledger.attach(digest=b"big")
    assert [ledger.apply(each) for each in (second, first, third, second, third)] == [None] * 5
    assert ledger.table.manifests[b"big"].data == data


def come_and_go(ledger, digest, names, after_ms=JUST_DECLARED_MS):
    ledger.now_ms += after_ms
    ledger.declare(digest, names)
    ledger.close(ledger.attach(identity=digest, digest=digest))


def test_a_manifest_outlives_its_workers_until_another_has_the_same_handlers():
    ledger = WorkerLedger()
    for digest, names in ((b"mail 1", b"mail"), (b"video", b"video"), (b"mail 2", b"mail"), (b"other", b"other")):
        come_and_go(ledger, digest, names)
    assert list(ledger.table.manifests) == [b"video", b"mail 2", b"other"]


def test_a_manifest_expires_only_without_a_worker(ledger):
    ledger.attach()
    come_and_go(ledger, b"old", b"old")
    come_and_go(ledger, b"next", b"next")
    come_and_go(ledger, b"last", b"last", after_ms=REMEMBERED_MS)
    assert ledger.table.manifests.keys() == {DIGEST, b"next", b"last"}


def test_a_manifest_that_was_just_declared_waits_for_its_worker(ledger):
    ledger.declare(b"canary")
    ledger.attach()
    assert isinstance(ledger.attach(identity=b"b", digest=b"canary"), int)


def test_the_longest_unused_manifests_are_dropped_beyond_the_bound():
    ledger, digests = WorkerLedger(), [b"%d" % number for number in range(UNUSED_MAX + 10)]
    for digest in digests:
        come_and_go(ledger, digest, digest)
    assert list(ledger.table.manifests) == digests[-UNUSED_MAX - 2 :]  # two belong to the last workers


@pytest.mark.parametrize(
    "fields",
    [
        [],
        ["unknown"],
        ["as", 2, 1],
        ["as", 2, 1, "claim"],
        ["as", 2, 1, []],
        ["as", 2, 1, [250]],
        ["renew", [[2, 1], [2]]],
        ["renew", [[2, "1"]]],
        ["attach", "a", 2, "worker", DIGEST, SEAL],
        ["attach", b"b", 1, "", DIGEST, SEAL],
        ["attach", b"b", 1, "w" * 201, DIGEST, SEAL],
        ["declare", b"x", b"n", 1, 0, b"too long"],
        ["declare", b"x", b"n", 9, 1, b"gap"],
    ],
    ids=str,
)
def test_a_malformed_command_is_refused_and_changes_nothing(ledger, fields):
    def state():
        return list(ledger.table.freeze()), [
            (number, each.renewals) for number, each in ledger.machine.sessions.items()
        ]

    assert ledger.attach() == 2
    before = state()
    assert isinstance(ledger.apply([OPCODE, *fields]), str)
    assert state() == before
