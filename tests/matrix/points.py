"""The crash points of the failure matrix: named moments between two steps of a task's life.

Each point belongs to a `Course`, such as a plain run or a retry. `tests/dispatch/sites.py` locates the points in the
simulation, and `hooks.py` in a real node.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Final

from quorate.executor import Guarantee


class Course(enum.Enum):
    """What happens to the task before the fault."""

    PLAIN = "plain"  # its run succeeds and returns nothing
    RESULT = "result"  # its run succeeds and returns a value
    RETRY = "retry"  # its first attempt fails before its effect
    RECOVERY = "recovery"  # the node of its first run is killed just after the effect
    DEAD = "dead"  # its first attempt fails before its effect, and it may not be retried
    DOUBT = "doubt"  # like RECOVERY, but its check always answers unknown


class Who(enum.Enum):
    """The process that is active at a point."""

    TAKER = "the node that takes the submit"
    NODE = "the node that has the task"
    WORKER = "the worker that has the task"
    DELAYER = "the node that reads the delay tiers"


EVERY: Final = tuple(Guarantee)
RETRIED: Final = (Guarantee.EXACTLY_ONCE, Guarantee.AT_LEAST_ONCE)
CHECKED: Final = (Guarantee.EXACTLY_ONCE,)


@dataclass(frozen=True, slots=True, kw_only=True)
class Point:
    """A crash point. `decided_in` is the source file that decides what happens after a crash there.

    `guarantees` are those whose tasks reach the point, and `why_not` explains why the others do not.
    """

    name: str
    decided_in: str
    description: str
    course: Course
    who: Who
    guarantees: tuple[Guarantee, ...] = EVERY
    why_not: str = ""


# Files that decide
CLIENT: Final = "cluster/client/conversation.py"
CLASSIFIER: Final = "cluster/node/lifecycle/record_classifier.py"
LIFE: Final = "cluster/node/lifecycle/task_life.py"
CLAIM: Final = "consensus/ledger/claim.py"
RULES: Final = "cluster/node/lifecycle/run_rules.py"
CALLS: Final = "cluster/node/lifecycle/ledger_calls.py"
MARKS: Final = "consensus/ledger/marks.py"
OFFSETS: Final = "cluster/kafka/consuming/saving.py"
DELAYS: Final = "cluster/node/delays/delay_flow.py"
PARKED: Final = "cluster/node/dispatch/parked.py"
QUEUES: Final = "cluster/node/dispatch/feed.py"

NEVER_RETRIED: Final = "at-most-once tasks are never retried"
NEVER_CHECKED: Final = "only exactly-once tasks are checked"


def _point(name: str, file: str, description: str, course: Course, who: Who = Who.NODE) -> Point:
    return Point(name=name, decided_in=file, description=description, course=course, who=who)


def _retried(name: str, file: str, description: str, who: Who = Who.NODE) -> Point:
    return Point(
        name=name,
        decided_in=file,
        description=description,
        course=Course.RETRY,
        who=who,
        guarantees=RETRIED,
        why_not=NEVER_RETRIED,
    )


def _checked(name: str, file: str, description: str, course: Course, who: Who = Who.NODE) -> Point:
    return Point(
        name=name,
        decided_in=file,
        description=description,
        course=course,
        who=who,
        guarantees=CHECKED,
        why_not=NEVER_CHECKED,
    )


POINTS: Final = (
    _point("reserved", CLIENT, "a block of keys is reserved; nobody has a key of it", Course.PLAIN, Who.TAKER),
    _point("before-produce", CLIENT, "the task has a key; Kafka does not have the task", Course.PLAIN, Who.TAKER),
    _point("after-ack", CLIENT, "Kafka has the task; the client was not told", Course.PLAIN, Who.TAKER),
    _point("delivered", CLASSIFIER, "the record is dispatched; it is neither claimed nor started", Course.PLAIN),
    _point("before-claim", LIFE, "the task is to be claimed; the ledger was not asked", Course.PLAIN),
    _point("after-claim", CLAIM, "the claim is committed; its node has not heard so", Course.PLAIN),
    _point("before-run", RULES, "the claim is heard; no worker has the task", Course.PLAIN),
    _point("begun", RULES, "the handler has started but has had no effect yet", Course.PLAIN, Who.WORKER),
    _point("in-effect", RULES, "the effect is half on its way", Course.PLAIN, Who.WORKER),
    _point("after-effect", RULES, "the effect has happened; the worker has not said so", Course.PLAIN, Who.WORKER),
    _point("after-outcome", RULES, "the node knows the outcome; Kafka does not have the result", Course.RESULT),
    _point("after-result", RULES, "Kafka has the result; the mark was not sent", Course.RESULT),
    _point("mark-sent", CALLS, "the mark is sent; no majority has it", Course.PLAIN),
    _point("mark-committed", MARKS, "the mark is committed; its node has not heard so", Course.PLAIN),
    _point("before-offset", QUEUES, "the mark is heard; the offset is open", Course.PLAIN),
    _point("after-offset", OFFSETS, "the offset is committed: all is over", Course.PLAIN),
    _retried("before-retry", RULES, "the attempt has failed; its retry is not stored"),
    _retried("after-retry", CLAIM, "the retry is stored; the ledger does not know of the failure"),
    _retried("after-fail", CLAIM, "the failure is committed; the offset is open"),
    _retried("retry-due", DELAYS, "the retry is due; it still stands on a delay tier", Who.DELAYER),
    _retried("retry-moved", DELAYS, "the retry was requeued or has run; its tier's offset is open", Who.DELAYER),
    _checked("check-asked", RULES, "the check of the second attempt is being asked", Course.RETRY, Who.WORKER),
    _checked("check-answered", RULES, "the check returned “not done”; attempt 2 has not started", Course.RETRY),
    _point("recovery-claimed", CLAIM, "another node has taken the claim over; it has not heard so", Course.RECOVERY),
    _checked("recovery-asked", RULES, "that node's check is being asked", Course.RECOVERY, Who.WORKER),
    _checked("recovery-answered", RULES, "it said “done”; the mark was not sent", Course.RECOVERY),
    _point("before-dead", RULES, "the last attempt has failed; the dead record is not stored", Course.DEAD),
    _point("after-dead", RULES, "the dead record is stored; the mark was not sent", Course.DEAD),
    _checked("before-doubt", RULES, "the check could not tell for long; the ledger does not know", Course.DOUBT),
    _checked("after-doubt", LIFE, "the key is in doubt; its node has not heard so", Course.DOUBT),
    _checked("given-back", PARKED, "its record is given back, to be parked until the doubt is resolved", Course.DOUBT),
)
BY_NAME: Final = {point.name: point for point in POINTS}
