"""The lists and task details of the web UI, which are queried on request and limited in size and time.

Task keys are sent as strings, because JavaScript rounds integers of more than 53 bits.

A bulk action never takes a filter, because more tasks may match it by the time the operator has confirmed. It takes a
*selection*: the names of the tasks. If a list shows only some of its matches, the browser first asks for the selection
(`LIST-names`) with the list's own `filter`, and tells the operator its size.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import asdict
from datetime import datetime, timedelta, timezone
from typing import Any

from quorate.cluster.client.administration.newest_dead import NewestDead
from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.submitting.json_tasks import call_text
from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.limit_subjects import handler_in, named_limit_warning
from quorate.cluster.values.query_text import parse_query
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.task_ids import key_or_alias, parse_key, unknown_task
from quorate.cluster.values.views import DeadFilter, DeadView, DoubtView, RunView, TaskFilter, WhyView
from quorate.cluster.web.node_calls import PageClient
from quorate.cluster.web.snapshots import Json

SHOWN_MAX = 200
SELECTION_MAX = 40_000  # so many names always fit into the request of an action
SELECTION_TIMEOUT_S = 30.0
UNFINISHED_SHOWN = 50
SEARCH_TIMEOUT_S = 5.0
RESULT_TIMEOUT_S = 2.0
NEXT_FIRINGS = 3
TEXT_CHARACTERS_MAX = 20_000  # of arguments, results and tracebacks

KEY_FIELDS = ("key", "last_key", "parent", "retry_of", "retried_as")
# The explanations in which "task 123" is a reference to a task. The others can quote a user's text, such as an error.
REFERRING_CODES = ("order", "after", "duplicate")

QueryParams = Mapping[str, str]


async def runs(client: AsyncClient, params: QueryParams) -> Json:
    """Return recently finished runs, newest first, and the `cursor` at which to continue.

    In the result, "back_to_ms" is how far back the search reached. "left_out" counts the runs that were not recorded,
    because of high throughput. "is_kept" is false if the cluster keeps no history.
    """
    deadline = time.monotonic() + SEARCH_TIMEOUT_S
    texts: dict[str, Any] = _search_texts(params, "handler", "tenant", "state", "error")
    task_filter = TaskFilter(since_ms=_number(params, "since_ms"), **texts)
    found, left_out = list[RunView](), 0
    async for page in client.history(task_filter, cursor=params.get("cursor", ""), limit=SHOWN_MAX):
        found += page.runs
        left_out += page.left_out
        if len(found) >= SHOWN_MAX or time.monotonic() >= deadline:
            break
    return {
        "runs": list(map(_json, found)),
        "cursor": page.cursor,
        "back_to_ms": page.back_to_ms,
        "left_out": left_out,
        "is_kept": page.is_kept,
    }


async def search(client: AsyncClient, params: QueryParams) -> Json:
    """Return one page of the tasks that match the search "q". The browser requests the next page by its "cursor"."""
    zone = timezone(timedelta(seconds=_zone_s(params) or 0))
    query, limit = parse_query(params.get("q", ""), datetime.now(zone)), _number(params, "limit")
    page = await anext(client.search(query, cursor=params.get("cursor", ""), limit=limit or SHOWN_MAX))
    return {**asdict(page), "tasks": [_json(found) | {"state": found.state.value} for found in page.tasks]}


async def task(client: AsyncClient, params: QueryParams) -> Json:
    """Return everything that is known about one task."""
    unique = params.get("unique", "")
    key = await client.find_unique(unique) if unique else await _find(client, params.get("key", ""))
    if not key:
        raise Refused(f"no task has the idempotency key {unique[:100]!r}, or its deduplication window has ended")
    view, status = await client.explain(key, zone_s=_zone_s(params), with_dependents=True), await client.status(key)
    details: Json = {
        "key": str(key),
        "unique": unique,
        "state": view.state,
        "options": {} if view.description is None else view.description.options,
        "handler": view.handler,
        "submitted_ms": view.submitted_ms,
        "whys": _whys(view.whys),
        "runs": list(map(_json, reversed(view.runs))),
        "node": status.node,
        "due_ms": status.due_ms,
        "traceback": _truncated(view.traceback),
        "arguments": None if view.arguments is None else _truncated(call_text(view.arguments)),
        "progress": None if status.progress is None else asdict(status.progress),
    }
    if (described := view.description) is not None:
        details |= {name: str(other) for name in ("parent", "retry_of") if (other := getattr(described, name))}
        details["arguments"] = details["arguments"] or described.arguments_text
    if (dependencies := view.dependencies) is not None:
        details["dependencies"] = {"counts": asdict(dependencies.counts), "dead": list(map(str, dependencies.dead))}
    if (dependents := view.dependents) is not None:
        details["dependents"] = {**asdict(dependents), "keys": list(map(str, dependents.keys))}
    match status.state:
        case TaskState.DONE:
            try:
                details["result"] = as_text(await client.result(key, RESULT_TIMEOUT_S))
            except QuorateError as error:
                details["no_result"] = str(error)
        case TaskState.DEAD:
            async for page in client.dead(DeadFilter(keys=(key,)), with_arguments=True):
                details |= next(({"dead": _with_arguments(entry)} for entry in page.tasks), {})
            if "dead" in details:  # the page has its own buttons, or says that the task was retried or discarded
                details["whys"] = _whys([why for why in view.whys if why.code not in ("advice", "retried")])
        case TaskState.IN_DOUBT:
            async for doubts in client.doubts([key], with_tasks=True):
                details |= next(({"doubt": _with_arguments(entry)} for entry in doubts.doubts), {})
    return details


async def dead(client: AsyncClient, params: QueryParams) -> Json:
    """Return the newest dead tasks that match the filter in `params`.

    The search stops at a deadline. "looked" says how many of the dead-letter topic's "total" records it had scanned.
    """
    deadline, listed = time.monotonic() + SEARCH_TIMEOUT_S, _as_listed(params)
    newest = NewestDead(SHOWN_MAX)
    async for page in client.dead(_dead_filter(params), newest=SHOWN_MAX):
        newest.add(page)
        if time.monotonic() >= deadline:
            break
    progress = {"count": newest.count, "looked": page.looked, "total": page.total}
    return {"tasks": list(map(_json, newest.tasks)), "filter": listed, **progress}


async def dead_names(client: AsyncClient, params: QueryParams) -> Json:
    """Return the selection in the order of the topic. A record that is not a task is named by its position."""
    deadline, names = time.monotonic() + SELECTION_TIMEOUT_S, dict[str, None]()
    async for page in client.dead(_dead_filter(params)):
        names |= {str(task.key or task.place): None for task in page.tasks if _was_listed(task.died_ms, params)}
        if len(names) > SELECTION_MAX or time.monotonic() >= deadline:
            break
    return _selection(list(names), is_complete=not page.cursor)


async def delayed(client: PageClient, params: QueryParams) -> Json:
    """Return the delayed tasks that are due soonest."""
    listed = _as_listed(params)
    page = await client.search_delayed(**_search_texts(params, "handler", "error"), limit=SHOWN_MAX)
    return {**asdict(page), "tasks": list(map(_json, page.tasks)), "filter": listed}


async def delayed_names(client: PageClient, params: QueryParams) -> Json:
    page = await client.search_delayed(**_search_texts(params, "handler", "error"), limit=SELECTION_MAX)
    names = [str(task.key) for task in page.tasks if _was_listed(task.submitted_ms, params)]
    return _selection(names, is_complete=page.looked >= page.total and page.count == len(page.tasks))


async def unfinished(client: AsyncClient, params: QueryParams) -> Json:
    """Return one page of the tasks in a state, and the `cursor` at which to continue."""
    deadline, state = time.monotonic() + SEARCH_TIMEOUT_S, params.get("state", "waiting")
    filters = _search_texts(params, "handler", "tenant", "cursor")
    async for page in client.unfinished(state, limit=UNFINISHED_SHOWN, **filters):
        if page.tasks or time.monotonic() >= deadline:
            break
    tasks = list(map(_json, page.tasks))
    return {"state": state, "tasks": tasks, "cursor": page.cursor, "is_complete": page.is_complete}


async def doubts(client: AsyncClient, params: QueryParams) -> Json:
    """Return the oldest tasks in doubt, and the overtaken runs.

    A run is *overtaken* if it finished after another node had taken its task over, so the task may have run twice.
    """
    deadline, listed = time.monotonic() + SEARCH_TIMEOUT_S, _as_listed(params)
    found, looked = list[DoubtView](), 0
    async for page in client.doubts(with_tasks=True):
        found += _matching_doubts(page.doubts, params)
        looked += len(page.doubts)
        if time.monotonic() >= deadline:
            break
    overtaken = await client.overtaken()
    return {
        "tasks": [_json(view) for view in found[:SHOWN_MAX]],
        "filter": listed,
        "count": len(found),
        "looked": looked,
        "total": page.total if page.next else looked,
        "overtaken": list(map(_json, overtaken.overtaken[:SHOWN_MAX])),
        "overtaken_total": overtaken.total,
    }


async def doubt_names(client: AsyncClient, params: QueryParams) -> Json:
    deadline, names = time.monotonic() + SELECTION_TIMEOUT_S, list[str]()
    async for page in client.doubts(with_tasks=True):
        names += [str(view.key) for view in _matching_doubts(page.doubts, params) if _was_listed(view.since_ms, params)]
        if page.next and (len(names) > SELECTION_MAX or time.monotonic() >= deadline):
            return _selection(names, is_complete=False)
    return _selection(names, is_complete=True)


def _matching_doubts(views: Sequence[DoubtView], params: QueryParams) -> list[DoubtView]:
    handler, error = _search_texts(params, "handler", "error").values()
    return [
        view
        for view in views
        if handler in ("", view.handler)
        and any(error.casefold() in text.casefold() for text in (view.why, *(one.error for one in view.attempts)))
    ]


async def schedules(client: AsyncClient, params: QueryParams) -> Json:
    views = await client.schedules.list(coming=NEXT_FIRINGS)
    return {"schedules": [_json(view) for view in views]}


async def limits(client: AsyncClient, params: QueryParams) -> Json:
    """Return the limits, and in "warnings" why a limit or a pause has no effect now, by its verb and subject."""
    view = await client.limits(with_tenants=True, **_search_texts(params, "tenant"))
    known, warnings = await known_handlers(client), {}
    for change in (*view.numbers, *view.paused):
        is_limit = change.value is not None
        handler = handler_in(change.subject, is_limit=is_limit)
        warnings[f"{change.verb} {change.subject}"] = (
            "no node has this handler"
            if handler and handler not in known
            else named_limit_warning(change.subject, view.named, "value" if is_limit else "pause")
        )
    return {**asdict(view), "warnings": warnings}


async def known_handlers(client: AsyncClient) -> set[str]:
    """Return the handlers that a node or a worker has declared, or that have queued tasks."""
    return {queue.handler for queue in (await client.queues()).queues}


LISTS: Mapping[str, Callable[[PageClient, QueryParams], Awaitable[Json]]] = {
    "runs": runs,
    "search": search,
    "task": task,
    "dead": dead,
    "dead-names": dead_names,
    "delayed": delayed,
    "delayed-names": delayed_names,
    "unfinished": unfinished,
    "doubts": doubts,
    "doubts-names": doubt_names,
    "schedules": schedules,
    "limits": limits,
}


async def _find(client: AsyncClient, text: str) -> int:
    """Return the key that a key or an alias names. Raises `Refused`."""
    named = key_or_alias(text)
    if not (key := named if isinstance(named, int) else await client.find_alias(named)):
        raise Refused(unknown_task(text))
    return key


def key_of(text: str) -> int:
    """Parse a task key. Raises `Refused`."""
    if (key := parse_key(text)) is None:
        raise Refused(f"{text[:30]!r} is not a task key: keys are positive integers")
    return key


def _dead_filter(params: QueryParams) -> DeadFilter:
    texts: dict[str, Any] = _search_texts(params, "handler", "tenant", "error", "outcome")
    return DeadFilter(since_ms=_number(params, "since_ms"), **texts)


def _search_texts(params: QueryParams, *names: str) -> dict[str, Any]:
    """Return these parameters without the white space that is often pasted with them."""
    return {name: params.get(name, "").strip() for name in names}


def _as_listed(params: QueryParams) -> Json:
    """Return the filter that finds a list's tasks again, without those that have joined it since."""
    return {**params, "until_ms": str(wall_clock_ms())}


def _was_listed(at_ms: int, params: QueryParams) -> bool:
    return at_ms <= (_number(params, "until_ms") or at_ms)


def _selection(names: Sequence[str], *, is_complete: bool) -> Json:
    """`is_complete` is false if more tasks may match."""
    return {"names": names[:SELECTION_MAX], "is_complete": is_complete and len(names) <= SELECTION_MAX}


def _whys(whys: Sequence[WhyView]) -> list[Json]:
    return [{"text": why.sentence, "refers_to_tasks": why.code in REFERRING_CODES} for why in whys]


def _number(params: QueryParams, name: str) -> int:
    text = params.get(name, "")
    return int(text[:18]) if text.isascii() and text.isdecimal() else 0


def _zone_s(params: QueryParams) -> int | None:
    """Return the browser's UTC offset in seconds."""
    zone = params.get("zone_s", "")
    return int(zone) if re.fullmatch("-?[0-9]{1,5}", zone) and abs(int(zone)) < 86_400 else None


def as_text(value: Any) -> str:
    return _truncated(json.dumps(value, default=str, ensure_ascii=False))


def _truncated(text: str) -> str:
    if len(text) <= TEXT_CHARACTERS_MAX:
        return text
    return f"{text[:TEXT_CHARACTERS_MAX]}... ({len(text) - TEXT_CHARACTERS_MAX:,} more characters)"


def _json(view: Any) -> Json:
    """Return the fields of a view, with its task keys as text. Lists show only the description of the arguments."""
    return asdict(
        view,
        dict_factory=lambda fields: {
            name: str(value) if name in KEY_FIELDS else value
            for name, value in fields
            if name not in ("metadata", "arguments")
        },
    )


def _with_arguments(view: DeadView | DoubtView) -> Json:
    return _json(view) | {"arguments": "" if view.arguments is None else _truncated(call_text(view.arguments))}
