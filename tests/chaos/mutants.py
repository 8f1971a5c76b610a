"""Deliberate defects, as edits to the source. `proof.py` runs `quorate chaos` on a copy of the source with each one.

They are source edits rather than runtime patches because they must apply in every process of a cluster.
`test_mutants.py` fails when an edit no longer matches the source.
"""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGES = ("cluster", "consensus", "executor", "quorate")


class NotThere(Exception):
    """The text that a mutant replaces does not occur exactly once in the source."""


@dataclass(frozen=True, slots=True)
class Edit:
    file: str
    old: str
    new: str

    def apply(self, source: Path) -> None:
        """Raises `NotThere`."""
        path = source / self.file
        text = path.read_text(encoding="utf-8")
        if text.count(self.old) != 1:
            raise NotThere(f"{self.file} has {text.count(self.old)} times, not once: {self.old.strip()}")
        path.write_text(text.replace(self.old, self.new), encoding="utf-8")


@dataclass(frozen=True, slots=True)
class Mutant:
    """A defect. `faults` is the `quorate chaos --faults` value that exposes it; empty means all faults."""

    edits: tuple[Edit, ...]
    faults: str = ""


def copy_source(target: Path, edits: tuple[Edit, ...]) -> None:
    """Copy the source packages to `target` and apply the edits. Raises `NotThere`."""
    for package in PACKAGES:
        shutil.copytree(
            ROOT / package,
            target / package,
            symlinks=True,
            ignore=shutil.ignore_patterns("__pycache__"),
            dirs_exist_ok=True,
        )
    for edit in edits:
        edit.apply(target)


_CLASSIFIER = "cluster/node/lifecycle/record_classifier.py"
_NO_CLAIMS = (
    Edit(_CLASSIFIER, "must_claim or each.guarantee is not Guarantee.AT_LEAST_ONCE", "False"),
    Edit(_CLASSIFIER, "disposal is None and not may_skip_claim", "envelope.after > 0"),
)
_SYNC = """        if not self.unsynced and self._broken is None:
            return
"""
_SYNC_LATER = """        if time.monotonic() < getattr(self, "flushed_s", 0.0) + 5.0:
            self.unsynced = False
            self.synced_index = self._entries[-1][1] if self._entries else 0
            return
        self.flushed_s = time.monotonic()
"""
_NEVER_SILENT = Edit("cluster/rpc/liveness.py", "and self.replacement(address, fallback, now):", "and False:")

# The keys are the row names in docs/develop/chaos.md.
MUTANTS: dict[str, Mutant] = {
    "Tasks run without a claim, whatever their guarantee": Mutant(_NO_CLAIMS),
    "A claim is taken from an open session": Mutant(
        (
            Edit(
                "consensus/ledger/claim.py",
                "return ClaimKind.HELD if session_open else ClaimKind.RECOVER",
                "return ClaimKind.RECOVER",
            ),
            # A node does not ask for a claim that its replica shows as held, which would hide the defect.
            Edit("cluster/node/dispatch/parked.py", " or claim.session in open_sessions}", "}"),
        ),
        faults="host of a remote worker",
    ),
    "Tasks keep running after their session's lease expires": Mutant(
        (
            Edit(
                "executor/running/ipc/slot_table.py",
                "        if self._header[_LEASE] != lease:\n            return False\n",
                "",
            ),
            Edit(
                "executor/running/ipc/slot_table.py",
                "return self._header[_LEASE] == lease and now < until_s - LEASE_MARGIN_S",
                "return until_s >= 0",
            ),
            Edit(
                "cluster/node/lifecycle/node_events.py",
                "is_unsafe = task.session != store.session or not store.is_leased",
                "is_unsafe = False",
            ),
        ),
        faults="pause a node,pause the leader",
    ),
    "An offset is committed before its task has run": Mutant(
        (
            Edit(
                "cluster/kafka/consuming/offset_window.py",
                "watermark = self._order[0] if self._order else self._position",
                "watermark = self._position",
            ),
        )
    ),
    "The ledger is written to disk only every five seconds": Mutant(
        (
            Edit("consensus/storage/journal.py", "import contextlib\n", "import contextlib\nimport time\n"),
            Edit("consensus/storage/journal.py", _SYNC, _SYNC + _SYNC_LATER),
        ),
        faults="kill all nodes",
    ),
    "A delayed record is completed as soon as it is read": Mutant(
        (
            Edit(
                "cluster/node/delays/delay_flow.py",
                "        self._heap.push(delayed.due_ms, _Waiting(record, delayed), len(record.value))\n",
                "        self._heap.push(delayed.due_ms, _Waiting(record, delayed), len(record.value))\n        self._complete(record)\n",
            ),
        )
    ),
    "Ordered tasks do not wait for their predecessors": Mutant(
        (Edit("cluster/node/dispatch/ordering.py", "if not queue.ordered:", "if True:"),)
    ),
    "A debounced submit joins a task that has started": Mutant(
        (
            Edit(
                "cluster/node/ordering/bursts.py",
                "            self._end_joining(key, burst)\n            self._orders",
                "            self._orders",
            ),
            Edit(
                "cluster/node/ordering/bursts.py",
                "opened_ms, joined_ms=now_ms))",
                "opened_ms, now_ms, burst.is_closed))",
            ),
            Edit("cluster/node/ordering/bursts.py", "is_accepted = revision <= burst.stored", "is_accepted = True"),
        )
    ),
    "Each node counts a named limit by itself": Mutant(
        (Edit("cluster/node/permits/needs.py", "if limit.scope == NODE:", "if limit.scope != TENANT:"),)
    ),
    "The retry of a dead task is checked only under its new key": Mutant(
        (Edit("cluster/node/lifecycle/steps.py", "(*task.record.retry_of, task.key), None", "(task.key,), None"),)
    ),
    "A unique scope differs between a parent's attempts": Mutant(
        (
            Edit(
                "cluster/client/submitting/unique_scope.py",
                "= _digest(scope, task,",
                "= _digest(__import__('uuid').uuid4().hex, task,",
            ),
        )
    ),
    "A dependent does not wait": Mutant(
        (Edit("cluster/node/dependencies/verdict.py", "    if unfinished:", "    if False:"),)
    ),
    "The dependent that on_dead names is not stored": Mutant(
        (
            Edit(
                "cluster/node/lifecycle/life_driver.py",
                "if hook := hook_envelope(declared,",
                "if hook := hook_envelope(None,",
            ),
        )
    ),
    "A delay ends one second early": Mutant(
        (
            Edit(
                "cluster/node/delays/delay_flow.py", "self._heap.pop(now_ms, max(", "self._heap.pop(now_ms + 1000, max("
            ),
        )
    ),
    "A client waits for a silent node until its request times out": Mutant((_NEVER_SILENT,), faults="silence"),
    "A new client gives up at its first silent address": Mutant(
        (
            _NEVER_SILENT,
            Edit("cluster/client/conversation.py", "and all(isinstance(errors", "and any(isinstance(errors"),
        ),
        faults="silence",
    ),
    "A stray node counts itself as a voter": Mutant(
        (
            Edit("consensus/raft/agreement.py", "if voters and voters != self._library.members:", "if False:"),
            Edit("consensus/raft/agreement.py", "        return any(\n", "        return False and any(\n"),
        ),
        faults="stray",
    ),
    "A repeated submit is written again": Mutant(
        (
            Edit(
                "cluster/kafka/writing/writes_in_flight.py",
                "if not self._entries.keys().isdisjoint(names):",
                "if False:",
            ),
        ),
        faults="quota",
    ),
}
