"""Tests the blocking, future and async calls of `KeyService`, their errors, and its state after a restart."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus import (
    BindAnswer,
    CancelKind,
    ClaimAnswer,
    ClaimKind,
    CommandRefused,
    Context,
    Decision,
    ExecuteAnswer,
    KeyService,
    NoQuorum,
    Outcome,
    OutcomeUnknown,
    Refused,
    ShareRow,
    SingleLedger,
)
from quorate.consensus.key_reads import STATUS_BYTES_MAX


@pytest.fixture
def address() -> str:
    return free_addresses(1)[0]


@pytest.fixture
def service(address: str, tmp_path: Path) -> Iterator[KeyService]:
    with KeyService(address, [], tmp_path / "data") as keys:
        yield keys


def test_each_blocking_call_returns_the_expected_result(service: KeyService, address: str) -> None:
    session = service.session
    assert session is not None
    a, b, c, d, e, f = service.reserve(6)
    go = ClaimAnswer(kind=ClaimKind.GO, attempt=1, session=session)
    held = ClaimAnswer(kind=ClaimKind.HELD, attempt=1, session=session)
    assert service.claim([(b, 0), (a, 0), (c, 0)]) == [go] * 3
    assert service.claim([(a, 0)]) == [held]
    assert service.release([(a, 1)]) == [True]
    assert service.fail([(b, 1), (d, 1)]) == [True, False]
    assert service.doubt([c, d], "unreachable") == [c]
    assert {key: doubt.why for key, doubt in service.in_doubt().items()} == {c: "unreachable"}
    assert [claim.key for claim in service.claims_of(session)] == [c]
    assert service.resolve([c, d], Decision.RETRY) == [c]
    [again] = service.claim([(c, 0)])
    assert service.execute([(c, again.attempt)]) == [ExecuteAnswer.NEW]
    assert service.execute([c, d], outcome=Outcome.DEAD) == [ExecuteAnswer.ALREADY, ExecuteAnswer.NEW]
    assert [service.outcome(key) for key in (c, d, e)] == [Outcome.DONE, Outcome.DEAD, None]
    none = dict.fromkeys(Outcome, 0)
    assert service.count_outcomes([e, d, 2**40, c, d]) == none | {Outcome.DONE: 1, Outcome.DEAD: 1}
    assert service.count_outcomes([]) == none
    until_ms = int(time.time() * 1000) + 60_000
    assert service.bind("order:42", e, until_ms) == BindAnswer(key=e, confirmed=False)
    assert service.confirm("order:42", e)
    assert service.bind("order:42", f, until_ms) == BindAnswer(key=e, confirmed=True)
    assert [answer.kind for answer in service.cancel([f, c])] == [CancelKind.CANCELLED, CancelKind.TOO_LATE]
    assert service.is_executed(f, linearizable=True)
    assert service.members() == (address,)
    assert service.add_member(address) == (address,)  # already a member, so this changes nothing
    [shown] = service.sessions()
    assert (shown.number, shown.node, shown.open) == (session, address, True)
    statistics = service.statistics()
    assert (statistics.executed_count, statistics.claims_count, statistics.bindings_count) == (3, 2, 1)
    assert service.double_effects() == []


def test_each_call_can_be_awaited(service: KeyService) -> None:
    async def use() -> None:
        a, b, c = await service.areserve(3)
        assert [answer.kind for answer in await service.aclaim([(a, 0), (b, 0), (c, 0)])] == [ClaimKind.GO] * 3
        assert await service.arelease([(a, 1)]) == [True]
        assert await service.afail([(b, 1)]) == [True]
        assert await service.adoubt([c], "?") == [c]
        assert await service.aresolve([c], Decision.EXECUTED) == [c]
        assert await service.aexecute([a, c]) == [ExecuteAnswer.NEW, ExecuteAnswer.ALREADY]
        assert await service.abind("v", a, 1) == BindAnswer(key=a, confirmed=False)
        assert await service.aconfirm("v", a)
        assert [answer.kind for answer in await service.acancel([b])] == [CancelKind.CANCELLED]
        await service.abarrier()
        assert await service.ais_executed(b, linearizable=True)
        with pytest.raises(OutcomeUnknown, match="not known"):
            await service.arepeat("1-2-3")
        with pytest.raises(ValueError, match="last node"):
            await service.aremove_member(service.members()[0])

    asyncio.run(use())


def test_one_call_can_claim_and_mark_many_keys(service: KeyService) -> None:
    block = service.reserve(20_000)
    claimed = service.claim([(key, 0) for key in block])
    assert {answer.kind for answer in claimed} == {ClaimKind.GO}
    assert len(service.claims_of(service.session or 0)) == len(block)
    marked = service.execute([(key, answer.attempt) for key, answer in zip(block, claimed, strict=True)])
    assert marked == [ExecuteAnswer.NEW] * len(block)
    assert service.statistics().claims_count == 0


def test_a_restarted_node_recovers_its_earlier_claims(address: str, tmp_path: Path) -> None:
    with KeyService(address, [], tmp_path) as keys:
        a, b = keys.reserve(2)
        keys.claim([(a, 0), (b, 0)])
        former = keys.session
        keys.execute([(a, 1)])
    with KeyService(address, [], tmp_path) as keys:
        assert [(claim.key, claim.session) for claim in keys.recoverable()] == [(b, former)]
        [answer] = keys.claim([(b, 0)])
        assert (answer.kind, answer.attempt) == (ClaimKind.RECOVER, 2)
        assert keys.recoverable() == []


class Notes:
    """An extension table, as another package would define it, that stores non-empty lines of text."""

    name, version, opcodes = "notes", 1, (64,)

    def __init__(self) -> None:
        self.lines: tuple[str, ...] = ()

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [64, str(line)] if line:
                self.lines = (*self.lines, line)
                return len(self.lines)
            case _:
                raise CommandRefused("an empty note")

    def freeze(self) -> Iterator[bytes]:
        return iter(["\n".join(self.lines).encode()])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self.lines = tuple(b"".join(pieces).decode().split()) if pieces else ()


def test_an_extension_table_applies_commands_and_survives_a_restart(address: str, tmp_path: Path) -> None:
    notes = Notes()
    with KeyService(address, [], tmp_path, tables=[notes]) as keys:
        # When commands are sent through the blocking, future and async calls
        assert keys.command([64, "one"]) == 1
        assert keys.command_future([64, "two"]).result(5.0) == 2
        assert asyncio.run(keys.acommand([64, "three"])) == 3
        # Then invalid and unknown commands are refused, and a reserved opcode raises ValueError
        with pytest.raises(Refused, match="an empty note"):
            keys.command([64, ""])
        with pytest.raises(Refused, match="an empty note"):
            asyncio.run(keys.acommand([64, ""]))
        with pytest.raises(Refused, match="unknown command 99"):
            keys.command([99])
        with pytest.raises(ValueError, match="opcode"):
            keys.command([1])
        assert notes.lines == ("one", "two", "three")
    # And the table is restored after a restart
    again = Notes()
    with KeyService(address, [], tmp_path, tables=[again]) as keys:
        keys.barrier()
        assert again.lines == ("one", "two", "three")


def test_a_non_loopback_address_requires_certificates(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="certificates"):
        KeyService("192.0.2.1:7400", [], tmp_path).start()
    with pytest.raises(Refused, match="not started"):
        KeyService("127.0.0.1:7400", [], tmp_path).high_water()


def test_a_stopped_service_cannot_be_restarted(address: str, tmp_path: Path) -> None:
    service = KeyService(address, [], tmp_path)
    with service:
        service.barrier()
    with pytest.raises(Refused, match="create a new KeyService"):
        service.start()


def test_an_oversized_status_is_refused_without_stopping_the_service(service: KeyService) -> None:
    service.broadcast_status(bytes(STATUS_BYTES_MAX))
    with pytest.raises(Refused, match="too long"):
        service.broadcast_status(bytes(STATUS_BYTES_MAX + 1))
    service.barrier()


def test_share_and_unbind_wait_for_members_that_have_just_started(tmp_path: Path) -> None:
    addresses = free_addresses(3)
    members = [KeyService(one, addresses, tmp_path / str(number)) for number, one in enumerate(addresses)]
    with ExitStack() as stack:
        for member in members:
            stack.callback(member.stop)
        members[0].start()
        shared = members[0].share_future([ShareRow("crm", total=5, hold=2, wanted=2)], timeout_s=60)
        unbound = members[0].unbind_future("order:42", timeout_s=60)
        with pytest.raises(NoQuorum, match="nothing was changed"):
            members[0].share_future([], timeout_s=0.05).result(60)
        for member in members[1:]:
            member.start()
        assert shared.result(60) == [2]
        assert unbound.result(60).is_free


def test_a_call_that_waits_for_members_is_refused_when_the_service_stops(tmp_path: Path) -> None:
    addresses = free_addresses(3)
    alone = KeyService(addresses[0], addresses, tmp_path)
    alone.start()
    shared = alone.share_future([], timeout_s=60)
    with pytest.raises(NoQuorum):
        alone.barrier_future(timeout_s=0.05).result(60)
    alone.stop()
    with pytest.raises(Refused, match="has stopped"):
        shared.result(5)


def test_quorate_refused_catches_every_refusal(service: KeyService) -> None:
    with pytest.raises(quorate.Refused, match="never all handed out") as caught:
        service.execute([10**9])
    assert isinstance(caught.value, Refused)
    assert isinstance(caught.value, quorate.ConsensusError)
    with pytest.raises(quorate.Refused):
        SingleLedger().reserve(0)
    assert issubclass(NoQuorum, quorate.Refused)
    assert not issubclass(OutcomeUnknown, quorate.Refused)
    assert not issubclass(quorate.Refused, quorate.ConsensusError)


WRONG_CALLS: list[tuple[Callable[[Any], Any], str]] = [
    (lambda keys: keys.claim([5]), r"\(key, attempt\) pairs.* 5"),
    (lambda keys: keys.claim((5, 0)), r"\(key, attempt\) pairs.* 5"),
    (lambda keys: keys.claim_future([(1, 0, 0)]), r"\(1, 0, 0\)"),
    (lambda keys: asyncio.run(keys.arelease([(1, "1")])), r"\(1, '1'\)"),
    (lambda keys: keys.fail(None), "pairs must be a sequence.* None"),
    (lambda keys: keys.execute(5), "keys must be a sequence.* 5"),
    (lambda keys: keys.execute(b"12"), "keys must be a sequence"),
    (lambda keys: keys.execute([1, (2, 1)]), r"must be an integer.* \(2, 1\)"),
    (lambda keys: keys.execute([], outcome="finished"), "outcome must be one of done, .* 'finished'"),
    (lambda keys: keys.cancel([1.0]), "must be an integer.* 1.0"),
    (lambda keys: keys.cancel([1 << 70]), "between 0 and"),
    (lambda keys: keys.reserve("5"), "count must be an integer.* '5'"),
    (lambda keys: keys.reserve(1 << 70), "count must be between 1 and 1048576"),
    (lambda keys: keys.doubt([1], None), "why must be a string"),
    (lambda keys: keys.resolve([1], "retry"), "decision must be one of Decision.RETRY"),
    (lambda keys: keys.bind(42, 1, 1), "value must be a string.* 42"),
    (lambda keys: keys.bind("v", 1, time.time()), "until_ms must be an integer"),
    (lambda keys: keys.confirm("v", "1"), "key must be an integer"),
    (lambda keys: keys.share(ShareRow("crm", 5, 2, 2)), "ShareRow.* 'crm'"),
    (lambda keys: keys.share([ShareRow("crm", 5, -1, 2)]), "hold must be between 0"),
    (lambda keys: keys.command(64), "fields must be a sequence"),
    (lambda keys: keys.close_session(None), "session number must be an integer"),
    (lambda keys: keys.barrier(timeout_s=None), "timeout_s must be a number"),
    (lambda keys: keys.barrier_future(timeout_s=float("nan")), "timeout_s must be a number"),
    (lambda keys: keys.wait_ready("5"), "timeout_s must be a number"),
    (lambda keys: keys.add_member(7400), "node must be a string"),
    (lambda keys: keys.remove_member(["127.0.0.1:7400"]), "node must be a string"),
    (lambda keys: keys.hand_over(None), "successor must be a string"),
    (lambda keys: keys.is_executed("1"), "key must be an integer"),
    (lambda keys: keys.executed(1), "keys must be a sequence"),
    (lambda keys: keys.claim_of((1, 0)), "must be an integer"),
    (lambda keys: keys.tally([range(5, 9), range(1, 7)]), "ascending"),
    (lambda keys: keys.tally([range(1, 9, 2)]), "step 1"),
    (lambda keys: keys.binding(42), "value must be a string"),
    (lambda keys: keys.broadcast_status("up"), "status must be bytes"),
    (lambda keys: KeyService("127.0.0.1:7400", "127.0.0.1:7401", "unused"), "peers must be a sequence"),
    (lambda keys: KeyService("127.0.0.1:7400", [], "unused", sync="never"), "sync must be one of"),
    (lambda keys: KeyService("127.0.0.1", [], "unused").start(), "host:port"),
]


def test_an_invalid_argument_is_named_without_stopping_the_service(service: KeyService) -> None:
    for call, says in WRONG_CALLS:
        with pytest.raises(quorate.Refused, match=says) as caught:
            call(service)
        assert all(isinstance(caught.value, kind) for kind in (Refused, TypeError, ValueError))
    a, b = service.reserve(2, timeout_s=float("inf"))
    as_from_json: Any = [[a, 0], [b, 0]]
    assert [answer.kind for answer in service.claim(as_from_json)] == [ClaimKind.GO] * 2
