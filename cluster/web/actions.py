"""The operator actions of the web UI, such as cancelling tasks. They make the same client calls as the CLI.

Each action is an async generator that takes a client, the request's parameters and `who`, the name of the logged-in
user. It yields messages for the browser. An action on many tasks reports its progress after each batch. It can be
interrupted and started again: no task is retried twice.

`ACTIONS` lists the actions by name. Similar actions are built by one `_..._action` function, whose `outcome_text` is
the wording for the final message, such as "discarded" in "3 discarded".
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Any

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.submitting.json_tasks import parse_arguments
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import DeadFilter, DoubtsPage, SettledPage
from quorate.cluster.web.lists import dead_filter, key_of

BATCH_KEYS = 1000
NEW_KEYS_SHOWN = 5

Parameters = Mapping[str, Any]
Messages = AsyncIterator[str]  # progress messages; the last one is the outcome


async def cancel(client: AsyncClient, params: Parameters, who: str) -> Messages:
    answers = await client.cancel(
        _keys(params), kill=bool(params.get("kill")), dependents=bool(params.get("dependents"))
    )
    counts = Counter(answer.state.value for answer in answers)
    yield ", ".join(f"{count:,} {state}" for state, count in counts.items())


async def cancel_delayed(client: AsyncClient, params: Parameters, who: str) -> Messages:
    """Cancel the delayed tasks of one handler, or of all handlers, in batches."""
    handler, done = str(params.get("handler", "")), set[int]()
    while keys := [
        task.key for task in (await client.delayed(handler, limit=BATCH_KEYS)).tasks if task.key not in done
    ]:
        await client.cancel(keys)
        done.update(keys)
        yield f"{len(done):,} cancelled so far"
    yield f"{len(done):,} cancelled"


async def run_now(client: AsyncClient, params: Parameters, who: str) -> Messages:
    errors = Counter(one.error for one in await client.run_now(_keys(params), who=who))
    due = errors.pop("", 0)  # an empty error means success
    yield f"{due:,} due now{_commonest(errors, 'unchanged')}"


def _dead_letter_action(verb: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    """Return the action that retries or discards tasks in the dead-letter queue, depending on `verb`.

    The request either lists the tasks in `names`, or selects them with a `filter`.
    """

    async def retry_or_discard(client: AsyncClient, params: Parameters, who: str) -> Messages:
        names = _texts(params, "names")  # each is a task key, or the Kafka position "PARTITION:OFFSET"
        if names:
            chosen = DeadFilter(
                keys=tuple(key_of(name) for name in names if ":" not in name),
                places=tuple(name for name in names if ":" in name),
            )
        elif isinstance(params.get("filter"), dict):
            chosen = dead_filter({str(name): str(value) for name, value in params["filter"].items()})
        else:
            raise Refused("no dead tasks were selected: pass names or a filter")
        async for message in _settling(client.settle_dead(verb, chosen, who=who), outcome_text):
            yield message

    return retry_or_discard


def retry_job(client: AsyncClient, params: Parameters, who: str) -> Messages:
    return _settling(client.retry_job(_keys(params), who=who), "resubmitted")


async def _settling(pages: AsyncIterator[SettledPage], outcome_text: str) -> Messages:
    count, errors, new_keys = 0, Counter[str](), list[int]()
    async for page in pages:
        count += sum(not task.error for task in page.tasks)
        errors.update(task.error for task in page.tasks if task.error)
        new_keys += [task.new_key for task in page.tasks if task.new_key and not task.error]
        del new_keys[NEW_KEYS_SHOWN:]
        yield f"{count:,} {outcome_text}; {page.looked:,} of {page.total:,} records searched"
    # Each retry creates a new task. Their keys are shown only if there are at most `NEW_KEYS_SHOWN`.
    new_tasks = " as " + ", ".join(f"task {key}" for key in new_keys) if 0 < len(new_keys) == count else ""
    yield f"{count:,} {outcome_text}{new_tasks}{_commonest(errors)}"


async def retry_corrected(client: AsyncClient, params: Parameters, who: str) -> Messages:
    """Retry one dead task. The arguments arrive as JSON text, because JavaScript would round large integers."""
    arguments = parse_arguments(_text(params, "args"), "the text of the arguments")
    yield f"resubmitted as task {await client.retry_dead(key_of(_text(params, 'key')), arguments, who=who)}"


def _doubt_action(decision: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    """Return the action that applies `decision` to tasks in doubt, for which it is unknown whether they took effect.

    It covers the given `keys`, or else all such tasks, optionally of one `handler`.
    """

    async def resolve(client: AsyncClient, params: Parameters, who: str) -> Messages:
        if params.get("keys"):
            yield await resolve_keys(client, _keys(params), who)
            return
        handler, count = str(params.get("handler", "")), 0
        page: DoubtsPage
        async for page in client.doubts(with_tasks=True):
            keys = [entry.key for entry in page.doubts if not handler or entry.handler == handler]
            if keys:
                yield await resolve_keys(client, keys, who)
                count += len(keys)
        yield f"{count:,} tasks resolved"

    async def resolve_keys(client: AsyncClient, keys: Sequence[int], who: str) -> str:
        answers = await client.resolve_doubts(keys, decision, who=who)
        errors = Counter(answer.error for answer in answers if answer.error)
        resolved = len(answers) - sum(errors.values())
        return f"{resolved:,} {outcome_text}{_commonest(errors)}"

    return resolve


def _limit_action(verb: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    """Return the action that limits, pauses, resumes or purges a `subject`, such as "handler:NAME"."""

    async def change(client: AsyncClient, params: Parameters, who: str) -> Messages:
        subject = _text(params, "subject")
        if verb == "set":
            value = params.get("value")
            if type(value) is not int:
                raise Refused(f"the limit of {subject} must be a whole number")
            await client.set_limit(subject, value, who=who)
            yield f"{subject} is limited to {value:,}"
            return
        methods = {"clear": client.clear_limit, "pause": client.pause, "resume": client.resume, "purge": client.purge}
        await methods[verb](subject, who=who)
        yield f"{subject} {outcome_text}"

    return change


def _schedule_action(verb: str, outcome_text: str) -> Callable[[AsyncClient, Parameters, str], Messages]:
    async def change(client: AsyncClient, params: Parameters, who: str) -> Messages:
        name = _text(params, "name")
        if verb == "run":
            handle = await client.schedules.run(name, who=who)
            yield f"{name} was submitted as task {handle.key}"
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
    await client.reload_handlers(name)
    yield f"{name} is being reloaded on every node"


ACTIONS: Mapping[str, Callable[[AsyncClient, Parameters, str], Messages]] = {
    "cancel": cancel,
    "cancel-delayed": cancel_delayed,
    "run-now": run_now,
    "dead-retry": _dead_letter_action("retry", "resubmitted"),
    "dead-retry-job": retry_job,
    "dead-correct": retry_corrected,
    "dead-discard": _dead_letter_action("discard", "discarded"),
    "doubt-executed": _doubt_action("executed", "marked as done"),
    "doubt-retry": _doubt_action("retry", "queued to run again"),
    "limit-set": _limit_action("set", ""),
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


def _commonest(errors: Counter[str], outcome_text: str = "failed") -> str:
    return "".join(f"; {count:,} {outcome_text}: {error}" for error, count in errors.most_common(3))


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
