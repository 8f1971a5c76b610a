"""Makes the unused key of a duplicate lead to its original, if the caller may have given that key to dependents."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.dependencies.links import duplicate_link
from quorate.cluster.node.submitting.confirmed_store import ToStore, store_links, why_ledger_failed
from quorate.cluster.values.task import Submitted
from quorate.consensus import ConsensusError, KeyService


def link_duplicates(
    ledger: KeyService, records: Mapping[int, ToStore], answers: list[Submitted | None], timeout_s: float
) -> None:
    """Link the key of each duplicate, and then cancel it, which wakes its dependents.

    `records` has the tasks by their positions in `answers`. If the ledger fails, their answers ask for another submit.
    """
    links = {
        index: duplicate_link(task.key, answer.key, task.until_ms, wall_clock_ms())
        for index, task in records.items()
        if (answer := answers[index]) and answer.was_bound and ledger.outcome(task.key) is None
    }
    if not links:
        return
    try:
        store_links(ledger, list(links.values()), timeout_s)
        ledger.cancel([records[index].key for index in links], timeout_s=timeout_s)
    except (ConsensusError, TimeoutError) as error:
        why = why_ledger_failed(ledger, error)
        for index in links:
            key = records[index].key
            message = (
                f"task {key} is a duplicate, but that was not recorded ({why}): submit it again under the same key"
            )
            answers[index] = Submitted(key=key, error=message, code="unavailable")
