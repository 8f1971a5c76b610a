"""Validates a submitted task and encodes it as an *envelope*, the value of its Kafka record.

The answer to each submitted task is a `Submitted` object. A *refusal* is such an answer with its `error` set. Each
`refuse_*` function checks one aspect of a task, and returns either a refusal or None if the task passes. The module
also has the error messages and digests that the submit code paths share, so that they all treat a task alike.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from difflib import get_close_matches
from hashlib import blake2b

from quorate.cluster.values.dependencies import Dependencies, highest_key, why_not_after
from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.formats.envelope import (
    ALIAS,
    ALIAS_CHARACTERS_MAX,
    COST,
    DEPENDENCIES,
    EXPIRES,
    KEY_MAX,
    METADATA,
    METADATA_BYTES_MAX,
    ORDER,
    PARENT,
    TAGS,
    TENANT,
    TENANT_ID,
    TRACE,
    Envelope,
    encode_envelope,
    encode_task,
    valid_trace,
)
from quorate.cluster.values.log.delay_tiers import DUE_MAX_S
from quorate.cluster.values.log.topics import PRIORITIES
from quorate.cluster.values.tags import why_invalid_tags
from quorate.cluster.values.task import COST_MAX, UNIQUE_FOR_MIN_S, NewTask, Submitted
from quorate.cluster.values.timing import times_of
from quorate.executor import PAYLOAD_BYTES_MAX

UNIQUE_CHARACTERS_MAX = 1000  # the value is stored with a prefix, and the two together may have 1024 characters
ORDER_KEY_CHARACTERS_MAX = 1000
PREDECESSOR_FAILED = "the task was not submitted, because an earlier task with its order key failed"
TENANT_DIGEST_BYTES = 8  # among a million tenants, the chance that any two share a queue is about 1 in 40 million
UNIQUE_FOR_MAX_S = 366 * 86_400.0
STILL_WRITING = "Kafka is slow, and this node is still writing the record"
SIMILARITY_MIN = 0.7  # for suggesting a handler name; 1.0 means identical


def no_handler(name: str, known: Collection[str], when: str = "") -> str:
    """Return the error message for an unknown handler, with a suggestion if a known name is similar.

    `when` is inserted after the name. Pass "now" to indicate that the handler may still be deployed later.
    """
    near = get_close_matches(name, known, n=1, cutoff=SIMILARITY_MIN)
    hint = f"; did you mean {near[0]!r}?" if near else ""
    return f"no node has a handler {name!r}{when and ' '}{when}; there are: {', '.join(sorted(known)) or 'none'}{hint}"


def refuse_names(handler: str, priority: str, known: Collection[str]) -> Submitted | None:
    """Return a refusal if the priority is invalid or the handler is not among those `known` in the cluster."""
    if handler not in known:
        return Submitted(key=0, error=no_handler(handler, known), code="unknown-handler")
    if priority not in PRIORITIES:
        error = f"priority {priority!r}: use one of {', '.join(PRIORITIES)}"
        return Submitted(key=0, error=error, code="invalid")
    return None


def refuse_options(task: NewTask, now_ms: float) -> Submitted | None:
    """Return a refusal if the task's unique value, alias, tags, order key, debounce key, cost or times are invalid."""
    if task.unique and len(task.unique) > UNIQUE_CHARACTERS_MAX:
        error = f"the unique value has {len(task.unique)} characters: shorten it to at most {UNIQUE_CHARACTERS_MAX}"
        return Submitted(key=task.key, error=error, code="invalid")
    if task.unique and not UNIQUE_FOR_MIN_S <= task.unique_for_s <= UNIQUE_FOR_MAX_S:
        error = f"unique_for_s is {task.unique_for_s:g}: use 0.001 to {UNIQUE_FOR_MAX_S:g} seconds"
        return Submitted(key=task.key, error=error, code="invalid")
    if len(task.alias) > ALIAS_CHARACTERS_MAX:
        error = f"the alias has {len(task.alias)} characters: shorten it to at most {ALIAS_CHARACTERS_MAX}"
        return Submitted(key=task.key, error=error, code="invalid")
    if task.tags and (error := why_invalid_tags(task.tags)):
        return Submitted(key=task.key, error=error, code="invalid")
    if reason := why_not_ordered(task) or why_not_debounced(task) or (task.cost != 1 and why_invalid_cost(task.cost)):
        return Submitted(key=task.key, error=reason, code="invalid")
    try:
        times_of(task, now_ms)
    except Refused as refused:
        return Submitted(key=task.key, error=str(refused), code="invalid")
    return None


def why_not_ordered(task: NewTask) -> str:
    """Return the error message if the task's order key is too long or is combined with a delay, otherwise ""."""
    if len(task.order_key) > ORDER_KEY_CHARACTERS_MAX:
        return f"the order key has {len(task.order_key)} characters: shorten it to at most {ORDER_KEY_CHARACTERS_MAX}"
    if task.order_key and (task.delay_s or task.at_ms):
        return (
            "order_key cannot be combined with a delay or start time, because the task would hold back all later tasks "
            "with its order key: delay a task without an order key that submits this one"
        )
    return ""


def why_invalid_cost(cost: object) -> str:
    """Return the error message if this is not a valid cost, otherwise ""."""
    is_valid = type(cost) is int and 1 <= cost <= COST_MAX
    return "" if is_valid else f"cost={cost!r:.50}: expected a whole number from 1 to {COST_MAX:,}"


def why_not_debounced(task: NewTask) -> str:
    """Return the error message if the task's debounce options are invalid or conflict with others, otherwise ""."""
    if not task.debounce_key:
        return "max_delay_s applies only to debounced tasks: also set debounce_key" if task.max_delay_s else ""
    if (length := len(task.debounce_key)) > ORDER_KEY_CHARACTERS_MAX:
        return f"the debounce key has {length} characters: shorten it to at most {ORDER_KEY_CHARACTERS_MAX}"
    conflicts = (
        (task.unique, "an idempotency key, under which the first submit wins instead of the last: use one of them"),
        (task.order_key, "order_key: tasks with one debounce key already run one at a time"),
        (task.at_ms, "a start time, which later submits could not postpone: use delay_s"),
        (task.expires_s, "expires_s, because every accepted submit must be followed by a run"),
    )
    for is_set, conflict in conflicts:
        if is_set:
            return f"debounce_key cannot be combined with {conflict}"
    if task.max_delay_s and not max(task.delay_s, 0) <= task.max_delay_s <= DUE_MAX_S:
        return f"max_delay_s is {task.max_delay_s:g}: use {task.delay_s:g} (the delay) to {DUE_MAX_S:g} seconds"
    return ""


def order_of(task: NewTask) -> int:
    """Return the ID of the order in which the task runs, or 0. Each debounce key of a handler has an order of its own."""
    if task.debounce_key:
        return order_digest(f"{len(task.handler)}:{task.handler}{task.debounce_key}", namespace=b"debounce")
    return order_digest(task.order_key)


def order_digest(order_key: str, *, namespace: bytes = b"") -> int:
    """Return the hash that is stored in place of an order key, or 0 if there is no order key.

    A collision is harmless: the tasks of both order keys then run in one sequence.
    """
    if not order_key:
        return 0
    return int.from_bytes(blake2b(order_key.encode(), digest_size=8, person=namespace).digest(), "big") % KEY_MAX + 1


def predecessor_refusal(key: int, code: str = "unavailable", retry_after_s: float = 0.0) -> Submitted:
    """Return the refusal for a task that follows a failed submit with the same order key.

    Storing the task would let it run before the earlier one, which has yet to be submitted again.
    """
    return Submitted(key=key, error=PREDECESSOR_FAILED, code=code, retry_after_s=retry_after_s)


def unique_until_ms(task: NewTask, due_ms: int) -> int:
    """Return the time until which the unique value stays reserved after the task ends, or 0 to free it at the end."""
    if task.unique_for_s <= UNIQUE_FOR_MIN_S:  # this minimum represents `unique_for_s=0`
        return 0  # not `due_ms`, because a cancelled task can end long before it is due
    return due_ms + int(task.unique_for_s * 1000)


def unique_in_use_message(value: str, key: int) -> str:
    """Return the error message for an attempt to free a unique value whose task has not ended."""
    return (
        f"{value!r} belongs to task {key}, which has not ended: wait for it (`quorate wait {key}`) or cancel it (`quorate cancel {key}`), "
        "then free the value"
    )


def refuse_key(key: int, issued: range, *, is_behind: bool = False) -> Submitted | None:
    """Return a refusal if the key is not known to have been issued.

    `is_behind` means that this node's replica may lag, so a key above `issued` may have been issued too. The
    key 0 passes, because it asks the node to assign a key.
    """
    if not key or key in issued:
        return None
    if is_behind and issued.stop <= key <= KEY_MAX:
        error = f"this node cannot yet tell whether key {key} was issued: submit it again, to this node or another"
        return Submitted(key=key, error=error, code="unavailable")
    return Submitted(
        key=key, error=f"key {key} was never issued by this cluster: get keys from Client.reserve", code="invalid"
    )


def refuse_after(task: NewTask, issued: range, *, is_behind: bool = False) -> Submitted | None:
    """Return a refusal if the task's dependencies are invalid or not known to have been issued. See `refuse_key`."""
    if is_behind and (highest := highest_key(task.after)) >= issued.stop:
        error = f"this node cannot yet tell whether key {highest} was issued: submit the task again"
        return Submitted(key=task.key, error=error, code="unavailable")
    reason = why_not_after(task, issued)
    return Submitted(key=task.key, error=reason, code="invalid") if reason else None


def tenant_digest(tenant: str) -> str:
    """Return the hash that identifies a tenant in queues and limits, or "" if there is no tenant."""
    return tenant and blake2b(tenant.encode(), digest_size=TENANT_DIGEST_BYTES).hexdigest()


def encode_new_task(
    task: NewTask, options: Mapping[str, object], now_ms: int, expires_ms: int, *, with_tenant: bool = False
) -> bytes:
    """Return the task's envelope. Raises `RecordError`.

    The tenant's digest is normally stored in a header that the caller adds. For a record without that header, such as
    a delayed task, `with_tenant` stores it in the envelope instead.
    """
    if len(task.arguments) > PAYLOAD_BYTES_MAX:
        raise RecordError(
            f"a task of handler {task.handler!r} has {len(task.arguments)} bytes of arguments, but the limit is "
            f"{PAYLOAD_BYTES_MAX}; store the data elsewhere and send a reference to it"
        )
    if task.tenant:
        options = {**options, TENANT_ID: task.tenant}
    if with_tenant and task.tenant:
        options = {**options, TENANT: tenant_digest(task.tenant)}
    if task.order_key or task.debounce_key:
        options = {**options, ORDER: order_of(task)}
    if task.after:
        options = {**options, DEPENDENCIES: Dependencies(task.after, str(task.run_if))}
    if task.alias:
        options = {**options, ALIAS: task.alias}
    if task.tags:
        options = {**options, TAGS: task.tags}
    if task.parent:
        options = {**options, PARENT: task.parent}
    if task.cost != 1:
        options = {**options, COST: task.cost}
    if expires_ms:
        options = {**options, EXPIRES: expires_ms}
    if task.trace and (trace := valid_trace(task.trace)):
        options = {**options, TRACE: trace}
    if task.metadata:
        if len(task.metadata) > METADATA_BYTES_MAX:
            raise RecordError(
                f"a task of handler {task.handler!r} has {len(task.metadata)} bytes of headers and other metadata, but the limit is "
                f"{METADATA_BYTES_MAX}; pass larger data as an argument"
            )
        options = {**options, METADATA: task.metadata}
    if not options:
        return encode_task(task.handler, task.kind, task.arguments, after=0, submitted_ms=now_ms)
    return encode_envelope(
        Envelope(handler=task.handler, kind=task.kind, arguments=task.arguments, submitted_ms=now_ms, options=options)
    )
