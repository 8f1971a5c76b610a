"""Follows dependencies through a job: down to the tasks that wait, and up to the dead tasks that they need.

No job is stored, so the edges come from the records of the dependents.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from pyroaring import BitMap64

from quorate.cluster.node.dependencies.links import DEAD, UNSUCCESSFUL, Outcomes, replacements
from quorate.cluster.values.dependencies import IF_DEAD, dependencies_of
from quorate.cluster.values.formats.envelope import Envelope
from quorate.consensus import KeySet
from quorate.executor.internal_api import key_runs


def packed_dependencies(envelope: Envelope) -> bytes:
    """Return the encoded keys of the task's dependencies. An `on_dead` task is not part of the job, and has none."""
    found = dependencies_of(envelope.options)
    return b"" if found is None or found.run_if == IF_DEAD else found.keys


def current_keys(packed: bytes, ledger: Outcomes) -> BitMap64:
    """Return the dependencies after following their links. A damaged list has none."""
    try:
        runs = key_runs(packed)
    except ValueError:
        return BitMap64()
    keys = BitMap64()
    for run in runs:
        keys.add_range(run.start, run.stop)
    new_keys = dict(replacements(ledger.executed_in(KeySet(runs), UNSUCCESSFUL), ledger))
    return (keys - BitMap64(new_keys)) | BitMap64(new_keys.values()) if new_keys else keys


def waiting_by_dependency(
    keys: Iterable[int], dependents: Mapping[int, bytes], ledger: Outcomes
) -> dict[int, list[int]]:
    """Return the tasks that directly wait for each of `keys` that has any. `dependents` has their packed dependencies."""
    wanted, found = BitMap64(keys), dict[int, list[int]]()
    by_list: dict[bytes, list[int]] = {}
    for key, packed in sorted(dependents.items()):
        by_list.setdefault(packed, []).append(key)
    for packed, waiting in by_list.items():
        for key in current_keys(packed, ledger) & wanted:
            found.setdefault(key, []).extend(waiting)
    return found


def all_dependents(keys: Sequence[int], dependents: Mapping[int, bytes], ledger: Outcomes) -> list[int]:
    """Return the tasks that wait for `keys`, directly or indirectly. Each comes before its own dependencies.

    A task that has taken the place of one of `keys` is included, with its dependents.
    """
    failed = ledger.executed_in(KeySet(runs_of(BitMap64(keys))), UNSUCCESSFUL)
    successors = [last for _, last in replacements(failed, ledger)]
    waiting = waiting_by_dependency([*keys, *successors, *dependents], dependents, ledger)
    visited = list(_depth_first([*keys, *successors], waiting))
    reached = {*(key for dependency in visited for key in waiting.get(dependency, ())), *successors}
    return [key for key in visited if key in reached and not ledger.outcome(key)]


def dead_dependencies(
    keys: Sequence[int], packed_of_dead: Callable[[Sequence[int]], Mapping[int, bytes]], ledger: Outcomes
) -> list[int]:
    """Return the dead tasks that the dead tasks `keys` need, directly or indirectly. Each follows its own dependencies.

    `packed_of_dead` returns the packed dependencies of those of its keys that are in the dead-letter queue.
    """
    needs: dict[int, list[int]] = {}
    seen, level = set(keys), keys
    while level:
        found = {key: dead_among(current_keys(packed, ledger), ledger) for key, packed in packed_of_dead(level).items()}
        needs |= found
        level = sorted({key for some in found.values() for key in some} - seen)
        seen.update(level)
    needed = {key for some in needs.values() for key in some}
    return [key for key in _depth_first(keys, needs) if key in needed and key in needs]


def dead_among(keys: BitMap64, ledger: Outcomes) -> list[int]:
    return list(ledger.executed_in(KeySet(runs_of(keys)), DEAD))


def runs_of(keys: BitMap64) -> list[range]:
    """Return the runs of consecutive keys, in ascending order."""
    firsts = [key for key in keys if key - 1 not in keys]
    return list(map(range, firsts, [key + 1 for key in keys if key + 1 not in keys]))


def _depth_first(roots: Iterable[int], edges: Mapping[int, Sequence[int]]) -> Iterator[int]:
    """Yield each reachable key once, after the keys that its edges lead to. A chain may be too long for recursion."""
    seen, path = set[int](), [(0, iter(roots))]
    while path:
        key, successors = path[-1]
        if following := next((each for each in successors if each not in seen), 0):
            seen.add(following)
            path.append((following, iter(edges.get(following, ()))))
        else:
            path.pop()
            if key:
                yield key
