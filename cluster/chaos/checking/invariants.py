"""Lists the invariants of a chaos run, each with its checker, and checks a history against all of them.

Each invariant has a stable name, which is its key in `INVARIANTS`, and a title for people to read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from quorate.cluster.chaos.checking import checkers, fan_outs
from quorate.cluster.chaos.checking.availability import find_unserved_calls
from quorate.cluster.chaos.checking.checkers import Violation, find_wrong_debouncing
from quorate.cluster.chaos.checking.history import History
from quorate.cluster.chaos.checking.quotas import find_over_quota


class Invariant(NamedTuple):
    """The title that reports show for an invariant, and the checker that finds its violations."""

    title: str
    find: Callable[[History], Iterable[Violation]]


USER_HANDLER_INVARIANT = "your handler's effects are what it promises"
OFFSETS_INVARIANT = "offsets never pass a task that has not run"
# The names are keys in `--json` output and `--log` files, so they must not change.
INVARIANTS: dict[str, Invariant] = {
    "nothing that was accepted is lost": Invariant("No accepted task is lost", checkers.find_lost),
    OFFSETS_INVARIANT: Invariant(
        "Committed offsets never pass a task that has not run", checkers.find_premature_commits
    ),
    "exactly-once transfers happen once": Invariant(
        "Exactly-once transfers happen once", checkers.find_duplicate_transfers
    ),
    "the sum of all accounts holds": Invariant("Account balances match the transfers", checkers.find_wrong_balances),
    # An observing check only looks for the effect, and cannot stop an attempt that is still running.
    "exactly-once tasks whose check only looks have one effect": Invariant(
        "Slow exactly-once tasks with an observing check take effect once", checkers.find_duplicate_slow_effects
    ),
    # A task is *lent* when the node that read it from Kafka passes it to another node to run.
    "backlogged and lent exactly-once tasks have one effect": Invariant(
        "Backlogged and lent exactly-once tasks take effect once", checkers.find_duplicate_moved_effects
    ),
    "batched exactly-once tasks have one effect": Invariant(
        "Exactly-once tasks of a batch handler take effect once", checkers.find_duplicate_batched_effects
    ),
    "remote exactly-once tasks have one effect": Invariant(
        "Exactly-once tasks on remote workers take effect once", checkers.find_duplicate_remote_effects
    ),
    "a dead task and its retries have one effect": Invariant(
        "A dead exactly-once task and its retries take effect once", checkers.find_wrong_dead_retries
    ),
    "at-most-once tasks never run twice": Invariant(
        "At-most-once tasks never run twice", checkers.find_repeated_at_most_once
    ),
    "a unique value is one task": Invariant(
        "All submits with the same unique value create one task", checkers.find_split_unique_values
    ),
    "a repeated fan-out has the same parts": Invariant(
        "All attempts of a parent task get the same subtasks", fan_outs.find_wrong_parts
    ),
    "dependents run once, after their dependencies": Invariant(
        "A task with `after` waits for its dependencies, and a dead task has one `on_dead` task",
        fan_outs.find_wrong_dependents,
    ),
    "delayed tasks are never early": Invariant("Delayed tasks never run early", checkers.find_early_runs),
    "what is cancelled does not run": Invariant(
        "A task that is cancelled before it starts never runs", checkers.find_cancelled_runs
    ),
    "a limit over all nodes holds": Invariant(
        "A cluster-wide concurrency limit is never exceeded", checkers.find_over_limit
    ),
    "named limits hold": Invariant("Shared and per-tenant named limits are never exceeded", find_over_quota),
    "tasks with one order key run in order": Invariant(
        "Tasks with the same order key run one at a time, in submit order", checkers.find_out_of_order
    ),
    "a run follows each debounced submit": Invariant(
        "Debounced tasks run one at a time, with the latest arguments", find_wrong_debouncing
    ),
    "a schedule fires once for each second": Invariant("A schedule runs once per firing", checkers.find_wrong_firings),
    "tasks in transactions run if these are committed": Invariant(
        "An outbox task runs if and only if its transaction commits", checkers.find_wrong_orders
    ),
    USER_HANDLER_INVARIANT: Invariant("Your handler's effects match its guarantee", checkers.find_wrong_user_effects),
    "calls are served without one machine": Invariant(
        "The loss of one machine fails no call, and delays none by more than 10 s", find_unserved_calls
    ),
    "the cluster is whole and all tasks have ended": Invariant(
        "The cluster recovers and all tasks finish", checkers.find_recovery_failures
    ),
    "nothing is left behind or grows": Invariant(
        "No node leaks processes, threads, file descriptors or memory", checkers.find_leaks
    ),
}


def check_invariants(history: History) -> dict[str, list[Violation]]:
    """Return the violations of each invariant. Invariants for which the run has no evidence are omitted."""
    has_evidence = {
        USER_HANDLER_INVARIANT: history.user_effect_counts is not None,
        OFFSETS_INVARIANT: bool(history.offset_samples),
    }
    return {
        name: list(invariant.find(history)) for name, invariant in INVARIANTS.items() if has_evidence.get(name, True)
    }


def title_of(name: str) -> str:
    """Return the title of an invariant, or the name itself if it comes from a log of another release."""
    return INVARIANTS[name].title if name in INVARIANTS else name
