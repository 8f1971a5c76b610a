"""The pure parts of looking into the queues: counts, reasons, pages, messages, and the in-memory cluster."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from quorate import Refused, RetryLater, TaskState, WaitTimeout, handler
from quorate.cluster.node.load.backlog_counts import BacklogCounter, LaneLoad, NodeLoad
from quorate.cluster.node.load.work_left import RunTotals
from quorate.cluster.node.members.node_news import NodeNews, decode_news, encode_news
from quorate.cluster.node.queues.queue_counts import QueueCounter
from quorate.cluster.node.queues.queue_messages import (
    MAGIC,
    PartitionOffsets,
    Reply,
    Why,
    decode_message,
    encode_message,
)
from quorate.cluster.node.queues.unfinished_pages import PAGE_BYTES_MAX, FirstTasks, PartitionRows, Query, merged_page
from quorate.cluster.values.log.queues import IndexSummary, QueueCount, QueueId
from quorate.cluster.values.log.reasons import Cause, Reason, Waiting
from quorate.cluster.values.views import QueueView, UnfinishedView
from quorate.executor import Context, decode_arguments
from quorate.testing import MemoryClient
from tests.unit.cluster.web.sample_metrics import lanes, scraped

LANE, NOW_MS = "io-short", 100_000


def node(
    number: int, waiting: int = 0, *, since_ms: int = 1, counts: Any = None, reasons: Any = (), **more: Any
) -> NodeNews:
    """Return the news of the owner of partition `number`, as another node receives it."""
    count = QueueCount("mail", "", LANE, waiting, 0, 0, 1, since_ms if waiting else 0)._replace(**counts or {})
    recorded = [Waiting("mail", Reason(cause, cause.name, "limit:x"), tasks) for cause, tasks in reasons]
    given = {"handlers": ("mail",), "lanes": {LANE: LaneLoad(slots=4, mean_s=0.0)}, **more}
    return decode_news(
        encode_news(NodeNews(index=IndexSummary(counts=[count], partitions=[number], reasons=recorded), **given))
    )


def counted(nodes: Sequence[NodeNews]) -> Any:
    loads = [NodeLoad(one.index, one.lanes, one.run_s) for one in nodes]
    counter = BacklogCounter(lambda *_: LANE, lambda _: True)
    return counter.count(loads, partitions=len(nodes), paused=(), delayed=0, now_ms=NOW_MS)


def queue(*nodes: NodeNews) -> QueueView:
    [found] = QueueCounter(counted(nodes), nodes, NOW_MS).view().queues
    return found


def test_lent_and_parked_tasks_wait_unless_they_are_running_or_in_doubt() -> None:
    owner = node(0, 700, since_ms=50, counts={"dispatched": 5, "parked": 13, "in_doubt": 2})
    found = queue(owner, node(1, 300, since_ms=20, running={"mail": 4}))
    assert (found.waiting, found.running, found.in_doubt, found.since_ms) == (1012, 4, 2, 20)


def test_the_work_of_a_queue_leaves_out_its_paused_tasks() -> None:
    owner = node(0, 7, running={"mail": 3}, run_s={"mail": 2.0})
    assert queue(owner).work_s == 20
    assert queue(node(0, 7, running={"mail": 3}, run_s={"mail": 2.0}, reasons=[(Cause.HANDLER_PAUSED, 7)])).work_s == 6
    assert queue(node(0, 7, handlers=())).work_s == 7, "workers must scale up from zero"


def test_before_the_first_run_ends_a_task_counts_as_one_second_or_the_age_of_the_running_ones() -> None:
    def work_s(age_s: float) -> float:
        # The executor's mean is the age at which it first classed these tasks as long.
        runs = {"mail": RunTotals(finished=0, running_s=4 * age_s)}
        return queue(node(0, 36), node(1, running={"mail": 4}, run_s={"mail": 0.2}, runs=runs)).work_s

    assert [work_s(age_s) for age_s in (0.3, 70, 700)] == [40, 36 * 70 + 4 * 60, 36 * 700 + 4 * 60]


def test_a_running_task_counts_for_at_most_a_minute() -> None:
    runs = {"mail": RunTotals(finished=10, running_s=4 * 3600)}
    assert queue(node(0, 0, running={"mail": 4}, run_s={"mail": 7200}, runs=runs)).work_s == 4 * 60


def test_the_work_left_grows_with_the_age_of_running_tasks_but_one_stuck_task_does_not_set_the_mean() -> None:
    def work_s(finished: int, age_s: float) -> float:
        runs = {"mail": RunTotals(finished=finished, running_s=age_s)}
        return queue(node(0, 100, running={"mail": 1}, run_s={"mail": 0.1}, runs=runs)).work_s

    assert work_s(1_000_000, 0.05) == pytest.approx(101 * 0.1)
    assert work_s(1_000_000, 600) == pytest.approx(101 * 0.1, rel=0.01)
    assert work_s(1, 600) == pytest.approx(60 + 100 * 300, rel=0.01)


def test_a_due_task_that_runs_from_its_delay_tier_does_not_lower_the_waiting_count() -> None:
    found = queue(node(0, 7, running={"mail": 3}))
    assert (found.waiting, found.running) == (7, 3)


@pytest.mark.parametrize(
    ("owner", "other", "cause"),
    [
        ([(Cause.HANDLER_PAUSED, 5), (Cause.RATE_LIMIT, 0)], [], Cause.HANDLER_PAUSED),
        ([(Cause.TENANT_PAUSED, 4), (Cause.NAMED_LIMIT, 0)], [], Cause.NAMED_LIMIT),
        ([(Cause.TENANT_PAUSED, 4)], [], None),
        ([(Cause.TENANT_LIMIT, 4), (Cause.BUSY, 0)], [], Cause.TENANT_LIMIT),
        ([(Cause.TENANT_LIMIT, 2), (Cause.BUSY, 0)], [], Cause.BUSY),
        ([(Cause.TENANT_LIMIT, 4)], [(Cause.FAILING_WORKERS, 0)], Cause.FAILING_WORKERS),
        ([(Cause.BUSY, 0)], [(Cause.RATE_LIMIT, 0)], Cause.RATE_LIMIT),
        ([(Cause.NO_HANDLER, 0)], [(Cause.BUSY, 0)], Cause.BUSY),
        ([(Cause.NO_HANDLER, 0)], [(Cause.NO_WORKER, 0)], Cause.NO_WORKER),
        ([(Cause.NO_HANDLER, 0)], [(Cause.NO_HANDLER, 0)], Cause.NO_HANDLER),
        ([(Cause.NO_WORKER, 0)], [], None),
        ([(Cause.ORDER, 5)], [(Cause.BUSY, 0)], Cause.ORDER),
    ],
)
def test_the_reason_is_the_recorded_one_that_matters_most(owner: Any, other: Any, cause: Cause | None) -> None:
    found = queue(node(0, 5, reasons=owner), node(1, reasons=other))
    assert (found.reason, found.detail, found.limit) == (
        (cause.queue_code, cause.name, "limit:x") if cause else ("",) * 3
    )


def test_busy_workers_are_no_reason_for_a_task_that_has_just_arrived() -> None:
    assert queue(node(0, 5, since_ms=NOW_MS - 100, reasons=[(Cause.BUSY, 0)])).reason == ""


def test_tasks_behind_an_order_key_wait_for_whatever_holds_back_the_first() -> None:
    news = node(0, 5, counts={"ordered": 4}, reasons=[(Cause.ORDER, 4), (Cause.RATE_LIMIT, 0)])
    assert queue(news).reason == "rate-limit"


def test_a_retry_that_waits_for_its_check_is_counted_although_it_is_in_no_index() -> None:
    found = queue(node(0, reasons=[(Cause.CHECK, 2)]))
    assert (found.waiting, found.reason) == (2, "check")


def test_a_cause_from_a_later_version_is_ignored() -> None:
    status = encode_news(node(0, 5, reasons=[(Cause.BUSY, 0), (Cause.MEMORY, 0)])).replace(b"MEMORY", b"NEW", 1)
    assert queue(decode_news(status)).reason == "busy"


def test_tasks_of_a_new_handler_count_in_one_lane_with_one_estimate() -> None:
    backlog = counted([node(0, 1000)]).lanes
    assert {lane: one.records for lane, one in backlog.items() if one.records} == {LANE: 1000}
    assert backlog[LANE].seconds == 1000 * backlog[LANE].mean_s / 4 == 250


def test_the_work_left_is_the_measured_cost_of_the_waiting_handler() -> None:
    for lane_mean_s in (0.0, 9.0):  # the lane has had no measured task yet, or those of a slower handler
        news = node(0, 3000, run_s={"mail": 0.2}, lanes={LANE: LaneLoad(slots=4, mean_s=lane_mean_s)})
        assert counted([news]).lanes[LANE].mean_s == pytest.approx(0.2)


def test_the_metrics_have_each_queue_unless_its_count_is_old() -> None:
    found = scraped(lanes(left=1))
    values = {name: {one.labels["handler"]: one.value for one in found[name]} for name in found if "_queue_" in name}
    assert values["quorate_queue_waiting_tasks"] == {"mail": 700, "idle": 0}
    assert values["quorate_queue_running_tasks"] == {"mail": 2, "idle": 0}
    assert values["quorate_queue_oldest_waiting_seconds"]["mail"] >= 60
    assert [one.labels for one in found["quorate_queue_blocked"]] == [{"handler": "mail", "reason": "rate-limit"}]
    assert "quorate_queue_waiting_tasks" not in scraped(lanes(left=1, seen_s_ago=60))


def task(key: int, size: int = 0) -> UnfinishedView:
    return UnfinishedView(key=key, state="waiting", handler="mail", submitted_ms=key, arguments=bytes(size))


def test_pages_in_any_order_of_arrival_skip_nothing_even_if_large_tasks_cut_them_short() -> None:
    tasks = [task(key, PAGE_BYTES_MAX // 2 if key in (2, 3, 4) else 0) for key in (4, 3, 2, 9, 1, 8, 5, 7, 6)]
    query, pages = Query("running", limit=3), []
    while not pages or query.cursor:
        first = FirstTasks(query)
        for one in tasks:
            first.add([one])
        pages.append([one.key for one in first.page().tasks])
        query = query._replace(cursor=first.page().cursor)
    assert pages == [[1, 2], [3], [4, 5, 6], [7, 8, 9]]


def test_a_page_ends_where_one_nodes_reply_was_cut() -> None:
    first = FirstTasks(Query("running"))
    first.add([task(1), task(9)])
    first.add([task(2)], stop=(0, 3))
    assert ([one.key for one in first.page().tasks], first.page().cursor) == ([1, 2], "0:2")


def test_waiting_tasks_are_merged_oldest_first_and_continue_in_each_partition() -> None:
    partitions = {
        "0": PartitionRows(20, False, [(10, task(1)), (11, task(4))]),
        "1": PartitionRows(9, False, [(5, task(2)), (6, task(2)), (7, task(3))]),
    }
    page = merged_page(Query("waiting", cursor="0:10,2:77", limit=3), partitions, is_complete=True)
    assert ([one.key for one in page.tasks], page.cursor) == ([1, 2, 3], "0:11,1:9,2:77")
    assert merged_page(Query("waiting"), partitions, is_complete=True).cursor == ""


@pytest.mark.parametrize(("state", "cursor"), [("waiting", "0:1,"), ("running", "0:1,1:1"), ("delayed", "9" * 30)])
def test_an_invalid_cursor_is_refused(state: str, cursor: str) -> None:
    with pytest.raises(Refused, match="not a valid cursor"):
        Query.of(state, "", "", False, cursor, 1)


def test_messages_come_back_as_they_were_and_damaged_ones_are_ignored() -> None:
    query = Query.of("running", "mail", "ann", True, "0:7", 20)
    reply = Reply([3], [PartitionOffsets("3", [5, 9], True)], [8], [replace(task(1, 3), node="n1")], (0, 2))
    for message in (
        query,
        reply,
        Why(QueueId("mail", tenant="t"), 7),
        reply._replace(reasons=(Reason(Cause.BUSY, "busy"),)),
    ):
        assert decode_message(encode_message(7, message)) == (7, message)
    for data in (MAGIC, encode_message(7, reply)[:-3], encode_message(7, query._replace(state="other"))):
        assert decode_message(data) is None


@handler
def queued_look_up(customer: str, context: Context) -> str:
    if context.attempt == 1:
        raise RetryLater(3600, "the database is down")
    return customer


def test_the_in_memory_cluster_counts_lists_and_runs_tasks_now() -> None:
    def keys(state: str, **chosen: Any) -> list[int]:
        return [one.key for page in client.unfinished(state, limit=1, **chosen) for one in page.tasks]

    with MemoryClient() as client:
        first, second = (client.options(tenant=name).submit(queued_look_up, name) for name in ("ann", "bob"))
        later = client.options(delay_s=60).submit(queued_look_up, "cat")
        assert [one.waiting for one in client.queues().queues if one.handler == "queued_look_up"] == [2]
        assert (keys("waiting"), keys("waiting", tenant="bob")) == ([first.key, second.key], [second.key])
        client.run(first.key)
        assert (keys("delayed"), keys("retrying", tenant="ann"), keys("running")) == ([later.key], [first.key], [])
        view = client.explain(first.key)
        assert decode_arguments(view.arguments or b"")[0][0] == "ann"
        assert "in queued_look_up" in view.traceback == first.status().traceback
        assert [bool(one.error) for one in client.run_now([first.key, second.key, later.key])] == [False, True, False]
        assert later.status().state is TaskState.WAITING
        client.run_all()
        assert first.result() == "ann"


def test_a_wait_that_times_out_names_the_last_error() -> None:
    with MemoryClient(at_once=True) as client:
        group = client.submit_many(queued_look_up, [("ann",), ("bob",)])
        with pytest.raises(WaitTimeout, match=r"last error: .*the database is down"):
            client.result(group.keys[0], 5)
        with pytest.raises(WaitTimeout, match=r"last error: .*the database is down"):
            group.wait(5)
