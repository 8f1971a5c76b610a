"""Paused named limits: the replicated table, one node's dispatching, and the in-memory cluster."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from quorate import Client, Limit, Refused, RetryLater, TaskState, handler, testing
from quorate.cluster.node.limits import limit_pauses
from quorate.cluster.node.limits.limit_pauses import FOREVER_MS, LimitPauses, pause, resume
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.permits.needs import needs_of
from quorate.cluster.rpc.operator_calls import needed_role
from quorate.cluster.values.configuration.api_roles import Role
from quorate.cluster.values.refusals import tenant_digest
from quorate.consensus import CommandRefused
from quorate.executor import Task
from tests.dispatch.one_node import OneNode
from tests.unit.cluster.dispatch.test_permits import A, granted, limited_node

API, SEATS = Limit("paused-api", concurrency=9), Limit("paused-seats", concurrency=9, scope="tenant")
CONTEXT: Any = SimpleNamespace(time_ms=77)
ACME = tenant_digest("acme")
replies: list[int] = []


@handler(limits=[API, SEATS])
def paused_call() -> int:
    if replies and (status := replies.pop()) == 429:
        with Client("localhost:1") as client:
            client.pause("limit:paused-api", for_s=30)
        raise RetryLater(0, f"status {status}")
    return 200


def test_a_pause_is_extended_but_never_shortened() -> None:
    table = LimitPauses()
    for for_s, until_ms in ((30, 30_000), (5, 30_000), (40, 40_000), (None, FOREVER_MS), (50, FOREVER_MS)):
        table.apply(pause("limit:a", for_s, "ann", 0), CONTEXT)
        assert table.until_ms("limit:a", ACME, 1) == until_ms


def test_the_pauses_of_a_limit_and_of_its_tenant_are_independent() -> None:
    table = LimitPauses()
    table.apply(pause("limit:a/acme", 10, "ann", 0), CONTEXT)
    table.apply(pause("limit:a", 20, "ann", 0), CONTEXT)
    assert [table.until_ms("limit:a", tenant, 0) for tenant in (ACME, "other")] == [20_000, 20_000]
    table.apply(resume("limit:a", 0), CONTEXT)
    assert [table.until_ms("limit:a", tenant, 0) for tenant in (ACME, "other", "")] == [10_000, 0, 0]
    assert (table.until_ms("limit:a", ACME, 10_000), table.views(10_000, 0)) == (0, ())


def test_a_table_that_is_full_of_tenants_accepts_a_whole_limit_and_later_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limit_pauses, "PAUSES_MAX", 1)
    table = LimitPauses()
    for subject in ("limit:a/acme", "limit:a/acme", "limit:a"):
        table.apply(pause(subject, 10, "ann", 0), CONTEXT)
    with pytest.raises(CommandRefused, match="paused already"):
        table.apply(pause("limit:a/other", 10, "ann", 0), CONTEXT)
    table.apply(pause("limit:a/other", 10, "ann", 10_000), CONTEXT)
    assert len(table) == 1


def test_a_snapshot_has_the_pauses() -> None:
    table, copy = LimitPauses(), LimitPauses()
    assert table.is_unused
    table.apply(pause("limit:a/acme", 10, "ann", 5), CONTEXT)
    copy.load(list(table.freeze()), table.version)
    assert (copy.until_ms("limit:a", ACME, 5), copy.newest_ms, copy.views(5, 9)) == (10_005, 5, table.views(5, 9))
    assert not copy.is_unused


def apply(node: OneNode, command: list[Any]) -> None:
    node.state.permits.account.table.pauses.apply(command, CONTEXT)


@pytest.mark.parametrize("scope", ["cluster", "node", "tenant"])
def test_tasks_wait_until_the_pause_of_their_limit_ends(scope: str) -> None:
    node = limited_node(limit := Limit("a", rate=9, per="day", scope=scope))
    [need] = needs_of("a", ACME, [limit], OperatorRules(), "here")
    apply(node, pause("limit:a", 30, "ann", 0))
    node.submit(A._replace(tenant=ACME))
    for node.now, until_ms, tasks in ((0.0, 30_000, 0), (29.9, 30_000, 0), (30.0, 0, 1)):
        assert node.state.permits.account.closed_until_ms(need, node.time[1]) == until_ms
        assert len(granted(node, 1)) == tasks


def test_a_paused_tenant_of_a_limit_delays_no_other_and_starts_when_it_is_resumed() -> None:
    node = limited_node(SEATS)
    apply(node, pause("limit:paused-seats/acme", None, "ann", 0))
    for tenant in (ACME, "other"):
        node.submit(A._replace(tenant=tenant))
    assert [each.records.origin.queue.tenant for each in granted(node, 5) + granted(node, 5)] == ["other"]
    apply(node, resume("limit:paused-seats/acme", 0))
    assert [each.records.origin.queue.tenant for each in granted(node, 5)] == [ACME]


def test_a_task_that_has_its_permit_does_not_start_once_its_limit_is_paused() -> None:
    node, task = limited_node(Limit("api", rate=5, per="hour")), Task(1, 1, 1, "a", b"")
    node.submit(A)
    assert (len(granted(node, 1)), node.state.permits.may_start(task)) == (1, True)
    apply(node, pause("limit:api", None, "ann", node.time[1]))
    assert not node.state.permits.may_start(task)


def test_a_handlers_token_may_pause_a_limit_only_for_a_given_time() -> None:
    assert (needed_role("PauseLimit"), needed_role("ChangeLimit")) == (Role.SUBMIT, Role.OPERATE)


@pytest.mark.parametrize(
    ("subject", "for_s", "said"),
    [
        ("handler:a", 5, "use limit:NAME"),
        ("limit:", 5, "limit's name"),
        ("limit:a/", None, "tenant's ID"),
        *(("limit:a", for_s, "0 seconds to 366 days") for for_s in (-1, 1e9, float("nan"), float("inf"))),
        ("handler:a", None, "in-memory cluster"),
    ],
)
def test_an_invalid_pause_is_refused(subject: str, for_s: float | None, said: str) -> None:
    with testing.MemoryClient() as client, pytest.raises(Refused, match=said):
        client.pause(subject, for_s=for_s)


def test_in_memory_a_handler_holds_back_all_tasks_of_its_limit() -> None:
    replies[:] = [429]
    with testing.in_memory(at_once=True) as client:
        handles = [client.submit(paused_call), client.submit(paused_call)]
        client.advance(20)
        assert {each.state for each in client.statuses([one.key for one in handles])} <= {
            TaskState.WAITING,
            TaskState.RETRYING,
        }
        assert [why.code for why in client.explain(handles[1].key).whys] == ["named-limit"]
        assert [one.result(timeout_s=11) for one in handles] == [200, 200]


def test_in_memory_a_tenant_waits_until_its_limit_is_resumed() -> None:
    async def scenario() -> None:
        async with testing.AsyncMemoryClient() as client:
            await client.pause("limit:paused-api/other", for_s=60)  # this limit does not count by tenant
            view = await client.pause("limit:paused-seats/acme", who="ann")
            assert (view.paused[1].subject, view.paused[1].until_ms) == ("limit:paused-seats/acme", None)
            for tenant in ("acme", "other", ""):
                await client.options(tenant=tenant).submit(paused_call)
            assert (await client.run_all()).done == 2
            await client.resume("limit:paused-seats/acme")
            assert (await client.run_all()).done == 1

    asyncio.run(scenario())
