"""The operator actions of the web UI, such as cancelling tasks. They make the same client calls as the CLI.

Each action is an async generator that takes a client, the request's parameters and `who`, the name of the logged-in
user. It yields messages for the browser. An action on many tasks reports its progress after each batch. It can be
interrupted and started again: no task is retried twice. An action on tasks covers exactly the tasks named in its request,
never a filter (see `lists.py`).

The browser shows a message as plain text, because it can quote names and errors. A message with links to tasks or
with a warning is therefore a list of parts.

`ACTIONS` lists the actions by name. Similar actions are built by one `_..._action` function, whose `outcome_text` is
the wording for the final message, such as "discarded" in "3 discarded".
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.submitting.json_tasks import parse_arguments
from quorate.cluster.rpc.wire import TASKS_MAX
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.limit_subjects import handler_in, named_limit_warning
from quorate.cluster.values.refusals import no_handler
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.cluster.values.views import DeadFilter, LimitsView, SettledPage
from quorate.cluster.web.lists import key_of, known_handlers

CANCEL_TIMEOUT_S = 20.0  # per batch; longer than a lease, after which a dead worker no longer delays the answer
NEW_KEYS_SHOWN = 5
CANCEL_TEXTS = {
    CancelState.CANCELLED: "cancelled",
    CancelState.RUNNING: "asked to stop",
    CancelState.TOO_LATE: "not cancelled",
    CancelState.IN_DOUBT: "in doubt",
    CancelState.UNSURE: "recorded, but not confirmed",
    CancelState.UNKNOWN: "not found",
}

Item = TypeVar("Item")
Parameters = Mapping[str, Any]
Part = str | dict[str, str]  # a text, {"task": KEY} or {"warning": TEXT}
Messages = AsyncIterator[str | list[Part]]  # progress messages; the last one is the outcome


async def cancel(client: AsyncClient, params: Parameters, who: str) -> Messages:
    options = {name: bool(params.get(name)) for name in ("kill", "dependents")}
    timeout_s = None if options["dependents"] else CANCEL_TIMEOUT_S  # the search for dependents has its own
    outcomes = Counter[str]()
    for keys in _batches(_keys(params)):
        outcomes.update(map(_cancel_text, await client.cancel(keys, timeout_s=timeout_s, **options)))
        yield "; ".join(f"{count:,} {text}" for text, count in outcomes.most_common())


def _cancel_text(answer: Cancellation) -> str:
    if answer.state is CancelState.RUNNING and answer.why:
        return f"recorded: {answer.why}"
    return CANCEL_TEXTS[answer.state] + (f": {answer.why}" if answer.why else "")


async def run_now(client: AsyncClient, params: Parameters, who: str) -> Messages:
    errors, due = Counter[str](), 0
    for keys in _batches(_keys(params)):
        errors.update(one.error for one in await client.run_now(keys, who=who))
        due += errors.pop("", 0)  # an empty error means success
        yield [f"{due:,} due now", *_commonest(errors, "unchanged")]


def _dead_letter_action(verb: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    """Return the action that retries or discards tasks in the dead-letter queue, depending on `verb`.

    Each of the request's `keys` is a task key, or the Kafka position "PARTITION:OFFSET" of a record that is not a task.
    """

    async def pages(client: AsyncClient, params: Parameters, who: str) -> AsyncIterator[SettledPage]:
        has_failed = False
        for names in _batches(_texts(params, "keys")):
            if has_failed and verb == "retry":  # a node keeps the order of an order key only within one call
                raise Refused("the remaining tasks were not retried, so that none overtakes a task whose retry failed")
            chosen = DeadFilter(
                keys=tuple(key_of(name) for name in names if ":" not in name),
                places=tuple(name for name in names if ":" in name),
            )
            async for page in client.settle_dead(verb, chosen, who=who):
                has_failed |= any(task.key and task.error and not _was_settled(task.error) for task in page.tasks)
                yield page

    return lambda client, params, who: _settling(pages(client, params, who), outcome_text)


def _was_settled(error: str) -> bool:
    return error.startswith("already resolved")


def retry_job(client: AsyncClient, params: Parameters, who: str) -> Messages:
    return _settling(client.retry_job(_keys(params), who=who), "resubmitted")


async def _settling(pages: AsyncIterator[SettledPage], outcome_text: str) -> Messages:
    count, errors, new_keys = 0, Counter[str](), list[int]()
    async for page in pages:
        count += sum(not task.error for task in page.tasks)
        errors.update(task.error for task in page.tasks if task.error)
        new_keys += [task.new_key for task in page.tasks if task.new_key and not task.error]
        del new_keys[NEW_KEYS_SHOWN:]
        message: list[Part] = [f"{count:,} {outcome_text}"]
        # Each retry creates a new task. Their keys are shown only if there are at most `NEW_KEYS_SHOWN`.
        for index, key in enumerate(new_keys if len(new_keys) == count else ()):
            message += [", " if index else " as ", {"task": str(key)}]
        yield [*message, *_commonest(errors)]


async def retry_corrected(client: AsyncClient, params: Parameters, who: str) -> Messages:
    """Retry one dead task. The arguments arrive as JSON text, because JavaScript would round large integers."""
    arguments = parse_arguments(_text(params, "args"), "the text of the arguments")
    new_key = await client.retry_dead(key_of(_text(params, "key")), arguments, who=who)
    yield ["resubmitted as ", {"task": str(new_key)}]


def _doubt_action(decision: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    """Return the action that applies `decision` to tasks in doubt, for which it is unknown whether they took effect."""

    async def resolve(client: AsyncClient, params: Parameters, who: str) -> Messages:
        errors, resolved = Counter[str](), 0
        for keys in _batches(_keys(params)):
            errors.update(answer.error for answer in await client.resolve_doubts(keys, decision, who=who))
            resolved += errors.pop("", 0)
            yield [f"{resolved:,} {outcome_text}", *_commonest(errors)]

    return resolve


def _limit_action(verb: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    """Return the action that clears the limit of a `subject`, such as "handler:NAME", or pauses, resumes or purges it."""

    async def change(client: AsyncClient, params: Parameters, who: str) -> Messages:
        subject = _text(params, "subject")
        methods = {"clear": client.clear_limit, "pause": client.pause, "resume": client.resume, "purge": client.purge}
        await methods[verb](subject, who=who)
        yield f"{subject} {outcome_text}"

    return change


async def set_limit(client: AsyncClient, params: Parameters, who: str) -> Messages:
    """Set a limit. The value arrives as text, because JavaScript would round a large integer."""
    subject, text = _text(params, "subject"), str(params.get("value", ""))
    if not (text.isascii() and text.isdecimal() and len(text) <= 18):
        raise Refused(f"{subject} cannot be set to {text[:40]!r}: give a whole number of at most 18 digits")
    view = await client.set_limit(subject, int(text), who=who)
    warning = await _limit_warning(client, subject, view)
    yield [f"{subject} is limited to {int(text):,}", *([{"warning": warning}] if warning else [])]


async def _limit_warning(client: AsyncClient, subject: str, view: LimitsView) -> str:
    if (handler := handler_in(subject, is_limit=True)) and handler not in (known := await known_handlers(client)):
        return no_handler(handler, known, "now")
    return named_limit_warning(subject, view.named, "value")


def _schedule_action(verb: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    async def change(client: AsyncClient, params: Parameters, who: str) -> Messages:
        name = _text(params, "name")
        if verb == "run":
            handle = await client.schedules.run(name, who=who)
            yield [f"{name} was submitted as ", {"task": str(handle.key)}]
            return
        await getattr(client.schedules, verb)(name, who=who)
        yield f"{name} {outcome_text}"

    return change


async def rename(client: AsyncClient, params: Parameters, who: str) -> Messages:
    old, new = _text(params, "old"), _text(params, "new")
    await client.rename_handler(old, new, who=who)
    yield f"tasks of {old} now run as {new}"


async def unrename(client: AsyncClient, params: Parameters, who: str) -> Messages:
    old = _text(params, "old")
    await client.unrename_handler(old, who=who)
    yield f"the rename of {old} was undone"


async def reload(client: AsyncClient, params: Parameters, who: str) -> Messages:
    name = _text(params, "name")
    views = await client.reload_handlers(name)
    yield f"{name} is being reloaded on {', '.join(view.node for view in views)}"


ACTIONS: Mapping[str, Callable[[AsyncClient, Parameters, str], Messages]] = {
    "cancel": cancel,
    "run-now": run_now,
    "dead-retry": _dead_letter_action("retry", "resubmitted"),
    "dead-retry-job": retry_job,
    "dead-correct": retry_corrected,
    "dead-discard": _dead_letter_action("discard", "discarded"),
    "doubt-executed": _doubt_action("executed", "marked as done"),
    "doubt-retry": _doubt_action("retry", "queued to run again"),
    "limit-set": set_limit,
    "limit-clear": _limit_action("clear", "is no longer limited"),
    "pause": _limit_action("pause", "is paused"),
    "resume": _limit_action("resume", "was resumed"),
    "purge": _limit_action("purge", "was purged: its queued tasks are cancelled"),
    "schedule-pause": _schedule_action("pause", "is paused"),
    "schedule-resume": _schedule_action("resume", "was resumed"),
    "schedule-remove": _schedule_action("remove", "was removed"),
    "schedule-run": _schedule_action("run", ""),
    "rename": rename,
    "unrename": unrename,
    "reload": reload,
}


def parameters_for_log(params: Parameters) -> str:
    """Return the action's parameters, shortened for the log, without its name (`act`) and a task's arguments."""
    return json.dumps(
        {name: value for name, value in params.items() if name not in ("act", "args")}, ensure_ascii=True
    )[:500]


def _commonest(errors: Counter[str], outcome_text: str = "failed") -> list[Part]:
    """Return a warning with the number of errors and the commonest ones, or nothing if there are none."""
    examples = "; ".join(error for error, _ in errors.most_common(3))
    return [{"warning": f"{errors.total():,} {outcome_text}: {examples}"}] if errors else []


def _text(params: Parameters, name: str) -> str:
    found = params.get(name)
    if not isinstance(found, str) or not found:
        raise Refused(f"the request has no {name!r}")
    return found


def _texts(params: Parameters, name: str) -> list[str]:
    found = params.get(name, [])
    if not isinstance(found, list) or not all(isinstance(item, str) for item in found):
        raise Refused(f"{name!r} must be a list of strings")
    return found


def _keys(params: Parameters) -> list[int]:
    return [key_of(text) for text in _texts(params, "keys")]


def _batches(items: Sequence[Item]) -> Iterator[Sequence[Item]]:
    """Split a selection into parts that fit into one call. Raises `Refused` if it is empty."""
    if not items:
        raise Refused("no tasks were selected")
    return (items[start : start + TASKS_MAX] for start in range(0, len(items), TASKS_MAX))
