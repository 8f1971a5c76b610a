"""A malformed ledger command is refused and changes nothing. Any other exception would stop every node at that entry."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given

from quorate.cluster.node.all_tables import new_tables
from quorate.cluster.node.cancels import cancels_table as cancels
from quorate.cluster.node.handlers import labels_table as labels
from quorate.cluster.node.limits import legacy_limits, limit_commands, limit_pauses
from quorate.cluster.node.members import cluster_version
from quorate.cluster.node.ordering import bursts, task_order
from quorate.cluster.node.partitions import partitions_table as partitions
from quorate.cluster.node.permits import permits_table
from quorate.cluster.node.schedules import schedules_table as schedules
from quorate.cluster.values.schedule import Schedule
from quorate.consensus.ledger.commands import Entry, NewerEntry, Opcode, encode_entry
from quorate.consensus.ledger.machine import HEAD, LedgerMachine
from tests.property.parsers.damage import PER_SAMPLE, spliced, wrong_fields

SESSION, NOW_MS = 1, 1000
ADD = schedules.add(Schedule(name="s", handler="h", arguments=b"", every_ms=1000), "who", is_replacing=True)
# Each command is valid after those before it.
COMMANDS: dict[str, list[Any]] = {
    "renew": [Opcode.RENEW, SESSION],
    "reserve": [Opcode.RESERVE, SESSION, 2000],
    "skip": [Opcode.SKIP, 1, 5000, 64],
    "claim": [Opcode.CLAIM, SESSION, [1, 0, 1, 0, 1, 0]],
    "acknowledge": [Opcode.ACKNOWLEDGE, SESSION, [2, 1]],
    "release": [Opcode.RELEASE, SESSION, [1, 1]],
    "fail": [Opcode.FAIL, SESSION, [2, 1]],
    "doubt": [Opcode.DOUBT, SESSION, "why", [3, 1]],
    "resolve": [Opcode.RESOLVE, 0, [3, 1]],
    "execute": [Opcode.EXECUTE, SESSION, "done", [4, 2]],
    "execute claimed": [Opcode.EXECUTE_CLAIMED, SESSION, "done", [3, 1]],
    "cancel": [Opcode.CANCEL, [6, 1]],
    "bind": [Opcode.BIND, "value", 7, 5000],
    "bind with fingerprint": [Opcode.BIND, "other value", 7, 5000, 1 << 63],
    "confirm": [Opcode.CONFIRM, "value", 7],
    "unbind": [Opcode.UNBIND, "value"],
    "share": [Opcode.SHARE, SESSION, [["total", 5, 1, 2]]],
    "unwanted": cancels.unwanted([8], is_forced=False),
    "looked": cancels.acknowledge(SESSION, 1, [8]),
    "learn": [labels.OPCODE, "learn", "n", [["h", "", "io-short", "why", 0.1, 0.2, 0.01, 5]]],
    "forget": labels.forget(["n"]),
    "old limit": [legacy_limits.OPCODE, "set", "handler:h", 3, "who"],
    "version": [cluster_version.OPCODE, cluster_version.CLUSTER_VERSION],
    "limit": [limit_commands.OPCODE, "set", "rate", "h", 60, "", "who"],
    "rename": [limit_commands.OPCODE, "rename", "handler", "h", None, "g", "who"],
    "named limit": [limit_commands.LIMIT_OR_TENANT_OPCODE, "set", "limit", "tokens/acme", 60, "", "who"],
    "pause limit": limit_pauses.pause("limit:tokens/acme", 30, "who", NOW_MS),
    "resume limit": limit_pauses.resume("limit:tokens/acme", NOW_MS),
    "permits": [
        *(permits_table.OPCODE, SESSION, 1, NOW_MS),
        [["1:a", 1, [[2000, 1]], [[1, 2]]]],
        [[1, [["1:a", 9, True], ["0:b", 2, False]], [2, 3]]],
    ],
    "report": [partitions.OPCODE, "report", SESSION, [True, True], [[0, 1, True]], 2, True],
    "evict": partitions.evict_command([SESSION]),
    "add schedule": ADD,
    "fire": [schedules.OPCODE, "fire", "s", 1, NOW_MS, 3000, [2000, 2001, "late"], [3000, 9]],
    "confirm firing": [schedules.OPCODE, "confirm", "s", [9]],
    "run schedule": [schedules.OPCODE, "run", "s", 10],
    "pause schedule": [schedules.OPCODE, "pause", "s", "who"],
    "rewind schedule": schedules.rewind("s"),
    "remove schedule": schedules.remove("s"),
    "append to order": [task_order.OPCODE, "append", [[5, 11], [5, 12]]],
    "confirm order": [task_order.OPCODE, "confirm", [[5, 11]]],
    "remove from order": [task_order.OPCODE, "remove", [[5, 11]]],
    "skip in order": [task_order.OPCODE, "skip", 1],
    "join a burst": bursts.join([(6, 11, 500)], 1000),
    "confirm a revision": bursts.confirm([(12, 1, 11)]),
    "reopen a burst": bursts.reopen([(6, 12, 1, 1000)]),
    "close a burst": bursts.close([(6, 12, 1)]),
    "drop a burst": bursts.drop([(6, 12, 1)]),
    "cancel a burst": bursts.cancel([12]),
    "forget a burst": bursts.forget([12], 1000),
    "close": [Opcode.CLOSE_SESSION, SESSION, 1],
}


class Ledger:
    """A ledger with a node's tables, just before the command `name`."""

    def __init__(self, name: str) -> None:
        self.machine, self._seq = LedgerMachine(new_tables()), 0
        self.accepts([Opcode.OPEN_SESSION, "n", self.machine.sessions.next_nonce("n")])
        assert self.accepts(*list(COMMANDS.values())[: list(COMMANDS).index(name)])

    def entry(self, *commands: Any) -> bytes:
        self._seq += 1
        return encode_entry(Entry(1, self._seq, self._seq, NOW_MS, list(commands)))

    def accepts(self, *commands: Any) -> bool:
        answers = self.machine.apply(self.entry(*commands), 1).answers
        assert answers is not None
        return not any(isinstance(answer, dict) for answer in answers)  # a refusal is a dict

    def tables(self) -> list[tuple[str, bytes]]:
        """Return the state, except for the hash and the stored answers, which change with every entry."""
        return [section for section in self.machine.freeze() if not section[0].startswith((HEAD, "sessions"))]

    def check_snapshot(self) -> None:
        LedgerMachine(new_tables()).load(self.machine.freeze())


@pytest.mark.parametrize("name", COMMANDS)
def test_a_wrong_field_is_refused_without_a_change_or_leaves_a_readable_state(name: str) -> None:
    assert Ledger(name).accepts(COMMANDS[name]), "the sample must be valid"
    ledger = Ledger(name)
    before = ledger.tables()
    for command in wrong_fields(COMMANDS[name]):
        if ledger.accepts(command):
            ledger.check_snapshot()
            ledger = Ledger(name)
        else:
            assert ledger.tables() == before, command


@PER_SAMPLE
@given(spliced(Ledger("renew").entry(*COMMANDS.values())))
def test_a_damaged_entry_leaves_a_readable_state(entry: bytes) -> None:
    ledger = Ledger("renew")
    try:
        ledger.machine.apply(entry, 1)
    except NewerEntry:
        return
    ledger.check_snapshot()
