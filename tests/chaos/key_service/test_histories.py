"""Linearizability tests of real `KeyService` groups under kills, pauses and network partitions.

All answers must be consistent with one ledger, no attempt may run twice, and the group must recover. `SEED=n` tries another
fault plan. Real processes are not deterministic, so the histories are kept in the test's directory.
"""

from __future__ import annotations

import os
from collections import Counter
from pathlib import Path

import pytest

from tests.chaos.key_service.faults import FaultDriver, plan
from tests.chaos.key_service.history_worker import KEYS_PER_S, WINDOW_KEYS
from tests.chaos.key_service.key_group import KeyGroup
from tests.chaos.linearizability.blocks import check_blocks
from tests.chaos.linearizability.history import RecordedCall
from tests.chaos.linearizability.key_history import check_keys, key_histories
from tests.chaos.linearizability.porcupine_checker import check_with_porcupine
from tests.chaos.linearizability.search import Status

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

BACK_WITHIN_S = 20.0  # after the last fault: ten election timeouts (9 s), plus up to five process starts
FAULTS_SHOWN = 3


def storm(directory: Path, *, seed: int, nodes: int, duration_s: float, pause_s_max: float, every_s: float) -> None:
    faults = plan(seed, nodes=nodes, duration_s=duration_s, every_s=every_s, pause_s_max=pause_s_max)
    with KeyGroup(directory, nodes, seed=seed) as group:
        driver = FaultDriver(nodes=group.nodes, addresses=group.addresses, proxy=group.proxy, leader=group.leader)
        group.begin_work(int((duration_s + 60) * KEYS_PER_S) + WINDOW_KEYS)
        print(f"SEED={seed}, histories in {directory}")
        driver.run(faults)
        print("\n".join(driver.log))

        back_s = group.probe_all(BACK_WITHIN_S)
        group.end_work()
        group.read_all()
        agree = group.hashes_agree(BACK_WITHIN_S)
        died, calls, runs = group.unexpected_exits(), group.calls(), group.runs()
    print(f"back after {max(back_s):.2f} s; {summary(calls)}; {len(runs)} runs; terms {group.terms()}")
    assert died == []
    assert agree, "the nodes do not show the same state after the storm"
    check_history(calls, runs)
    check_history_with_porcupine(calls, directory)


def check_history(calls: list[RecordedCall], runs: list[tuple[int, int]]) -> None:
    """Check the guarantees of reserve, claim, execute and is_executed over the whole history."""
    assert check_blocks(calls)[:FAULTS_SHOWN] == []
    results = check_keys(calls)
    assert results.faults[:FAULTS_SHOWN] == (), f"{len(results.faults)} of {results.keys} keys are wrong"
    witnessed = Counter(runs)
    doubled = [run for run, times in witnessed.items() if times > 1]
    assert doubled == [], "the witness heard of an attempt twice"
    unseen = [
        (key, attempt)
        for call in calls
        if call.operation == "execute" and call.returned_ns is not None and "pairs" in call.arguments
        for key, attempt in call.arguments["pairs"]
        if (key, attempt) not in witnessed
    ]
    assert unseen == [], "an attempt was marked that the witness never heard of"
    answered = Counter(call.operation for call in calls if call.returned_ns is not None)
    for operation in ("reserve", "claim", "execute", "is_executed"):
        assert answered[operation] > 0, f"no {operation} was answered: the history shows nothing"


def check_history_with_porcupine(calls: list[RecordedCall], pictures: Path) -> None:
    """Check with Porcupine, where undecided counts as a failure. Call this last, since it skips without Go."""
    results = check_with_porcupine(key_histories(calls), pictures)
    print(f"Porcupine: {dict(Counter(status.value for status in results.values()))}")
    wrong = {key: status.value for key, status in results.items() if status is not Status.LINEARIZABLE}
    assert wrong == {}, f"our own judge believes these keys, Porcupine does not: see key<number>.html in {pictures}"


def summary(calls: list[RecordedCall]) -> str:
    unanswered = sum(call.returned_ns is None for call in calls)
    kinds = Counter(call.operation for call in calls)
    claims = Counter(answer[0] for call in calls if call.operation == "claim" for answer in call.answer or [])
    marks = Counter(answer for call in calls if call.operation == "execute" for answer in call.answer or [])
    return f"{len(calls)} calls, {unanswered} unanswered, {dict(kinds)}, claims {dict(claims)}, marks {dict(marks)}"


# Each of these plans has every kind of fault at least twice, and a pause of more than 40 s.
@pytest.mark.parametrize(("nodes", "seed"), [(3, 9), (5, 6)])
def test_nodes_answer_like_one_ledger_in_a_storm_with_pauses_beyond_every_lease(
    tmp_path: Path, nodes: int, seed: int
) -> None:
    storm(
        tmp_path, seed=int(os.environ.get("SEED") or seed), nodes=nodes, duration_s=50.0, pause_s_max=60.0, every_s=1.4
    )
