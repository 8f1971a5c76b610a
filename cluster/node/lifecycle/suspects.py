"""Finds the task that keeps killing its node, by running ever smaller groups of suspects.

A task can kill its node, for example by exhausting the memory. The ledger shows only which tasks the dead node had
claimed. A task that was among them twice is a *suspect*, and its next run is a *probation*:

- Only a limited number of suspects are on probation together, and the others wait without a claim. Each further death
  halves that number for the suspects that it hit. Ordinary tasks are never held back.
- A suspect that survives its probation is *cleared* in the ledger, and makes room for the next. A later death does not
  halve its group, but lengthens its next probation, so that a task that kills its node slowly is found too.
- A suspect is dead-lettered once it has died on probation as the only claimed task, or twice as the only suspect.

`Evidence` reads the facts from the ledger, `judge` draws the conclusion, and `Probation` admits the suspects.
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

from quorate.cluster.node.retries.retry_record import Suspicion
from quorate.consensus import Claim, SessionView
from quorate.consensus.ledger.bindings import Binding

SUSPECT_DEATHS = 2
GROUP_MAX = 64
PROBATION_S = 5.0
PROBATION_GROWTH = 4  # the factor for each death after the task was cleared


class Interruption(NamedTuple):
    """What the ledger has recorded about the attempts of one record that ended with their session.

    Attributes:
        deaths: Their number. The ledger counts up to two.
        claims: How many claims the last of those sessions had, or 0 if that is no longer known.
        was_cleared: Whether the last of those attempts had survived its probation.
    """

    deaths: int = 0
    claims: int = 0
    was_cleared: bool = False


NO_INTERRUPTION = Interruption()


class LedgerReads(Protocol):
    def sessions(self) -> list[SessionView]: ...

    def binding(self, value: str) -> Binding | None: ...


def clearance_of(key: int, attempt: int) -> str:
    """Return the name of the binding that records that this attempt has survived its probation."""
    return f"cleared:{key}:{attempt}"


class Evidence:
    """Reads interruptions from the local replica of the ledger. Use a new instance for each batch of records."""

    def __init__(self, ledger: LedgerReads) -> None:
        self._ledger = ledger
        self._claims_at_close = {each.number: each.claims_at_close for each in ledger.sessions() if not each.open}

    def interruption(self, claim: Claim, suspicion: Suspicion) -> Interruption:
        """Return the facts about a record, given its latest claim and the suspicion that is stored in it."""
        claims = self._claims_at_close.get(claim.session, 0) if claim.standing() else 0
        if suspicion.deaths < SUSPECT_DEATHS:
            return Interruption(deaths=(claims > 0) + claim.disturbed, claims=claims)
        # Each death of a suspect leads to a new record, so only the latest claim can show one that is not counted yet.
        was_cleared = self._ledger.binding(clearance_of(claim.key, claim.attempt)) is not None
        return Interruption(deaths=int(claims > 0), claims=claims, was_cleared=was_cleared)


class Verdict(NamedTuple):
    """The suspicion to store in the task's next record, unless `is_poison` says to dead-letter the task."""

    suspicion: Suspicion
    is_poison: bool = False


def judge(before: Suspicion, found: Interruption, deaths_max: int) -> Verdict | None:
    """Judge a task after an interruption. Return None if it may run as it is."""
    deaths = before.deaths + found.deaths
    if not found.deaths or deaths < SUSPECT_DEATHS:
        return None
    if deaths + 1 < deaths_max:  # its retry policy allows more deaths, so the search can wait
        return Verdict(Suspicion(deaths))
    if found.was_cleared:
        return Verdict(Suspicion(deaths, clearances=before.clearances + 1))
    together = min(found.claims or 2 * GROUP_MAX, before.group or 2 * GROUP_MAX)
    was_alone = deaths >= deaths_max and before.deaths >= SUSPECT_DEATHS and together == 1
    suspicion = Suspicion(deaths, max(1, together // 2), before.clearances, has_died_alone=was_alone)
    # A task that is not a suspect yet may have killed the node, so dying as the only suspect once proves nothing.
    is_proven = was_alone and (found.claims == 1 or before.has_died_alone)
    return Verdict(suspicion, is_poison=is_proven)


def probation_s(suspicion: Suspicion) -> float:
    return PROBATION_S * float(PROBATION_GROWTH ** min(suspicion.clearances, 20))


class Probation:
    """The suspects of one node whose group is limited, by key. The number of dispatched tasks bounds them.

    Attributes:
        admitted: The limit on the group of each suspect that may be claimed and run.
    """

    def __init__(self) -> None:
        self.admitted: dict[int, int] = {}
        # The limit of each waiting suspect, in order of arrival. Those with the fewest clearances go first, because
        # their probation is the shortest.
        self._waiting: dict[int, dict[int, int]] = {}

    def add(self, key: int, suspicion: Suspicion) -> None:
        self._waiting.setdefault(suspicion.clearances, {})[key] = suspicion.group

    def remove(self, key: int) -> None:
        """Forget a key, whether it is waiting, admitted or no suspect at all."""
        self.admitted.pop(key, None)
        for clearances, line in list(self._waiting.items()):
            line.pop(key, None)
            if not line:
                del self._waiting[clearances]

    def admit(self) -> int | None:
        """Return the next suspect that may be claimed now, if any."""
        if not self._waiting:
            return None
        key, group = next(iter(self._waiting[min(self._waiting)].items()))
        if len(self.admitted) >= min([group, *self.admitted.values()]):
            return None
        self.remove(key)
        self.admitted[key] = group
        return key
