"""Tests in a real browser that an action applies once and only to what was shown, and that the numbers are true.

The cluster has one node with tokens, and its handlers run on workers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from quorate import DeadFilter
from quorate.cluster.rpc.wire import TASKS_MAX
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.timings import Timings
from quorate.cluster.web.actions import ACTIONS
from quorate.cluster.web.lists import SHOWN_MAX
from tests import commands
from tests.clusters import Clusters
from tests.integration.web.page_browser import Shop, checked_page, chromium, confirm
from tests.integration.web.web_node import TOKENS
from tests.waiting import WITHIN_S, each_in_time, until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

# As in `page_handlers.py`, which must not be imported here: its handlers' names clash with those of other tests.
LONG_NAME = "shop.integrations.marketplaces.synchronization.tasks.download_all_supplier_catalogues"
VIEWING_BUTTONS = {"Search", "Refresh", "Show use"}


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as started:
        yield started


@pytest.fixture(scope="module")
def shop(browser: Browser, module_clusters: Clusters) -> Iterator[Shop]:
    tokens = module_clusters.folder / "tokens"
    tokens.write_text("".join(f"{role} {role}-user {token}\n" for role, token in TOKENS.items()))
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_TOKEN", TOKENS["operate"])
        env = {"QUORATE_API_TOKENS": str(tokens)}
        yield Shop(module_clusters, 1, handlers_on="workers", env=env, timings=Timings(lease_s=6.0))


@pytest.fixture
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    """Yield the page of an operator who has signed in."""
    with checked_page(browser) as opened:
        assert opened.request.post(f"{shop.pages['node1']}/session", data={"token": TOKENS["operate"]}).ok
        yield opened


def show(page: Page, shop: Shop, name: str) -> None:
    page.goto(f"{shop.pages['node1']}/#{name}")


def button(page: Page, name: str) -> Locator:
    return page.get_by_role("button", name=name, exact=True)


def figure(page: Page, name: str) -> Locator:
    return page.locator(".figures div").filter(has=page.get_by_text(name, exact=True)).get_by_role("definition")


def reject(shop: Shop, *errors: str, tenant: str = "") -> list[int]:
    """Create one dead task per error, and return their keys."""
    group = shop.client.options(tenant=tenant).submit_many("reject", [(error,) for error in errors])
    group.wait(WITHIN_S)
    return list(group.keys)


def dead_keys(shop: Shop, tenant: str) -> set[int]:
    return {task.key for page in shop.client.dead(DeadFilter(tenant=tenant)) for task in page.tasks}


def test_repeated_clicks_and_keys_apply_an_action_once(page: Page, shop: Shop) -> None:
    shop.client.schedules.add("task 63", "resize", {"picture": "today.jpg"}, every_s=150 * 60)
    held = []
    page.route("**/act", lambda route: held.append(route))
    show(page, shop, "schedules")
    expect(page.get_by_text("every 2 h 30 min")).to_be_visible()
    button(page, "Run now").click()
    page.get_by_role("dialog").get_by_role("button", name="Run now").dblclick()
    page.keyboard.press("Enter")
    page.keyboard.press("Escape")
    page.keyboard.press("Escape")
    page.evaluate("document.querySelector('td button').click(); document.querySelector('dialog .strong')?.click()")
    assert len(until(lambda: page.title() and held, "the action is sent")) == 1
    held[0].continue_()
    expect(page.get_by_role("status")).to_contain_text("task 63 was submitted as task")
    [schedule] = shop.client.schedules.list()
    assert (schedule.fired, len(held)) == (1, 1)
    expect(page.get_by_role("status").get_by_role("link")).to_have_count(1)
    page.unroute("**/act")
    button(page, "Remove").press("Enter")
    button(page, "Back").press("Enter")
    expect(button(page, "Remove")).to_be_focused()
    button(page, "Pause").click()
    button(page, "Resume").dispatch_event("click", {"detail": 2})  # the second half of a slow double click
    button(page, "Remove").click()
    expect(page.get_by_text("paused by operate-user")).to_be_visible()
    confirm(page, "Remove")
    expect(page.get_by_text("There are no schedules.")).to_be_visible()
    expect(page.get_by_role("main")).to_be_focused()


def test_one_box_finds_an_order_and_leads_to_its_job_and_its_retry(page: Page, shop: Shop) -> None:
    shop.client.submit_many("confirm_order", [(880_000 + number, "hunter2") for number in range(200)]).wait(WITHIN_S)
    parent = shop.client.options(tags=["job <7>"]).submit("ship_order", 880_042)
    later = shop.client.submit("confirm_order", 880_042, "hunter2", delay_s=3600)
    shop.client.cancel([later.key])
    until(lambda: sum(len(one.tasks) for one in shop.client.search("880042 state:dead")), "the subtask is dead")
    until(lambda: shop.client.explain(later.key).handler, "the cancellation is described")
    box, rows = page.get_by_label("Find a task"), page.get_by_role("row").filter(has_text="880042")
    show(page, shop, "limits")
    box.fill("880042 ")
    box.press("Enter")
    expect(page.get_by_text(re.compile("4 tasks. Searched the history back to"))).to_be_visible()
    for state in ("done", "dead", "cancelled"):
        expect(rows.filter(has_text="880042, ***").get_by_text(state, exact=True)).to_be_visible()
    assert "hunter2" not in page.content()
    rows.get_by_role("link", name="job <7>").first.click()
    expect(box).to_have_value('tag:"job <7>"')
    expect(rows).to_have_count(2)
    box.fill("mailbox is full")
    box.press("Enter")
    expect(rows).to_have_count(1)
    rows.get_by_role("link").first.click()
    expect(page.get_by_role("link", name=f"task {parent.key}")).to_be_visible()
    button(page, "Retry").click()
    confirm(page, "Retry")
    page.get_by_text("This task was retried as").get_by_role("link").click()
    expect(page.get_by_text("This is a retry of")).to_be_visible()
    show(page, shop, f"tasks?key={later.key}")
    expect(page.get_by_text("confirm_order(880042, ***)")).to_be_visible()
    box.fill("state:gone")
    box.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("unknown state 'gone'")


def test_a_bulk_action_states_its_count_and_spares_tasks_that_die_later(page: Page, shop: Shop) -> None:
    tenant, count = "bulk", TASKS_MAX + 1  # more than the list shows, and than one call takes
    reject(shop, *["early"] * count, tenant=tenant)
    show(page, shop, f"dead?tenant={tenant}")
    expect(page.get_by_text(f"{SHOWN_MAX} of {count:,}")).to_be_visible()
    later = reject(shop, "after the list", tenant=tenant)
    button(page, "Discard all matching").click()
    expect(page.get_by_role("dialog")).to_contain_text(f"Discard {count:,} tasks")
    later += reject(shop, "after the question", tenant=tenant)
    confirm(page, "Discard")
    expect(page.get_by_role("status")).to_have_text(f"{count:,} discarded")
    assert dead_keys(shop, tenant) == set(later)


def test_rows_and_actions_disappear_while_another_search_loads_or_has_failed(page: Page, shop: Shop) -> None:
    [key, _] = reject(shop, "first line\nsecond line", "other", tenant="search")
    show(page, shop, "dead")
    page.get_by_label("Error contains").fill(" second line ")
    page.get_by_label("Tenant").fill("search\t")
    page.keyboard.press("Enter")
    expect(page.get_by_role("row").get_by_role("link")).to_have_text([str(key)])
    held = []
    page.route("**/list/dead*", lambda route: held.append(route))
    page.get_by_label("Error contains").fill("")
    page.keyboard.press("Enter")
    expect(page.get_by_text("Loading…")).to_be_visible()
    expect(page.get_by_role("button", name="Discard")).to_have_count(0)
    until(lambda: page.title() and held, "the search is sent")[0].abort()
    expect(page.get_by_role("alert")).to_be_visible()
    expect(page.get_by_role("button", name="Discard")).to_have_count(0)
    expect(page.get_by_role("row")).to_have_count(0)


def test_going_back_restores_the_view_and_closes_a_dialog(page: Page, shop: Shop) -> None:
    keys = reject(shop, *["`tick` task 63"] * 60, tenant="back")
    until(lambda: shop.client.explain(keys[-1]).runs, "the history has the runs")
    show(page, shop, "tasks")
    page.get_by_label("State").select_option("done")
    button(page, "Search").click()
    page.get_by_label("State").select_option("dead")
    page.get_by_label("Tenant").fill("back")
    button(page, "Search").click()
    link = page.get_by_role("row").nth(45).get_by_role("link")
    link.scroll_into_view_if_needed()
    position, key = page.evaluate("scrollY"), int(link.inner_text())
    link.click()
    summary = page.get_by_role("paragraph").filter(has_text="failed permanently")
    expect(summary).to_contain_text("`tick` task 63")
    expect(summary.get_by_role("link")).to_have_count(0)
    button(page, "Retry").click()
    expect(page.get_by_role("dialog")).to_be_visible()
    page.go_back()
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.get_by_label("State")).to_have_value("dead")
    until(lambda: page.evaluate("scrollY") == position > 0, "the scroll position is restored")
    page.get_by_label("Handler").fill("typed, but not searched")
    page.go_back()
    expect(page.get_by_label("State")).to_have_value("done")
    expect(page.get_by_label("Handler")).to_have_value("")
    show(page, shop, f"tasks?key={key}")
    button(page, "Retry").click()
    confirm(page, "Retry")
    expect(page.get_by_text("This task was retried as")).to_be_visible()


def test_a_handler_counts_the_tasks_that_are_in_the_dead_letter_queue(page: Page, shop: Shop) -> None:
    first, _ = shop.die("a.csv", "b.csv")
    list(shop.client.settle_dead("discard", DeadFilter(keys=(first,))))
    show(page, shop, "handlers?name=import_orders")
    expect(figure(page, "Dead")).to_have_text("1 task")
    figure(page, "Dead").get_by_role("link").click()
    expect(page.get_by_text("1 of 1")).to_be_visible()


def test_delayed_tasks_leave_the_backlog_when_they_are_cancelled_or_run(page: Page, shop: Shop) -> None:
    def backlog() -> int:
        return next(one.tasks for one in shop.client.lanes()[0].backlog if one.lane == "delayed")

    early, *_ = (shop.client.submit("resize", "later.jpg", delay_s=3600) for _ in range(3))
    retried = shop.client.submit("stall", "first line\nsecond line")
    until(lambda: backlog() == 4, "the tasks are counted")
    show(page, shop, "delayed")
    page.get_by_label("Error contains").fill(" Second line ")
    page.keyboard.press("Enter")
    expect(page.get_by_role("row").get_by_role("link")).to_have_text([str(retried.key)])
    show(page, shop, "delayed")
    page.get_by_label(f"Select {early.key}", exact=True).check()
    button(page, "Run selected now").click()
    confirm(page, "Run now")
    expect(page.get_by_text("3 of 3")).to_be_visible()
    button(page, "Cancel all").click()
    expect(page.get_by_role("dialog")).to_contain_text("Cancel 3 tasks")
    spared = shop.client.submit("resize", "spared.jpg", delay_s=3600)
    confirm(page, "Cancel tasks")
    expect(page.get_by_role("row").get_by_role("link")).to_have_text([str(spared.key)])
    until(lambda: backlog() == 1, "only the remaining task is counted")


def test_the_list_of_a_queue_follows_its_count(page: Page, shop: Shop) -> None:
    shop.client.pause("handler:fetch_picture")
    shop.client.submit_many("fetch_picture", [("",)] * 3)
    show(page, shop, "queues?handler=fetch_picture")
    expect(page.get_by_role("button", name="Cancel: task")).to_have_count(3)
    shop.client.resume("handler:fetch_picture")
    expect(page.get_by_text("No waiting tasks match the filter.")).to_be_visible()


def test_limits_are_checked_and_a_handler_shows_all_of_its_own(page: Page, shop: Shop) -> None:
    def set_limit(subject: str, value: str, outcome: str) -> None:
        page.get_by_label("Subject").fill(subject)
        page.get_by_role("spinbutton", name="Limit").fill(value)
        page.keyboard.press("Enter")
        expect(page.get_by_role("status")).to_contain_text(outcome)

    show(page, shop, "limits")
    set_limit("handler:resizee", "2", "did you mean 'resize'?")
    expect(page.get_by_role("row").filter(has_text="no node has this handler")).to_contain_text("handler:resizee")
    set_limit("total:scan", "9" * 20, "total:scan cannot be set to")
    set_limit("total:scan", "4", "is limited to 4")
    set_limit("rate:scan", "60", "is limited to 60")
    shop.client.pause("handler:scan")
    show(page, shop, "handlers")
    row = page.get_by_role("row").filter(has=page.get_by_role("link", name="scan"))
    expect(row).to_contain_text("Paused, limited to 4 in the cluster and 60 starts per minute")
    sources = page.get_by_role("table", name="Handler sources").get_by_role("row")
    expect(sources.filter(has_text="workers")).to_contain_text("ready")
    expect(sources.filter(has=button(page, "Reload"))).to_contain_text("node1")  # only the node's own source


def test_only_an_operator_is_offered_actions_and_can_perform_them(page: Page, shop: Shop) -> None:
    url = "https://shop.example/" + "a1b2c3d4" * 30
    dead, delayed = shop.client.submit(LONG_NAME, url), shop.client.submit(LONG_NAME, url, delay_s=3600)
    shop.client.schedules.add(LONG_NAME, LONG_NAME, {"url": url}, cron="0 2 * * *")
    shop.client.set_limit(f"handler:{LONG_NAME}", 2)
    doubted = shop.doubt([17, 18])
    dead.wait(WITHIN_S)
    sights = {
        **dict.fromkeys(["queues?state=delayed", "delayed", "dead", "tasks", "handlers", "limits"], LONG_NAME),
        **dict.fromkeys(["schedules", f"tasks?key={dead.key}", f"tasks?key={delayed.key}"], url),
        f"handlers?name={LONG_NAME}": "Run time distribution",
        f"tasks?key={doubted[0]}": "the bank does not answer",
        "doubts": "the bank does not answer",
        "lanes": "Worker processes",
    }
    show(page, shop, "doubts")
    expect(page.get_by_text("2 tasks are in doubt")).to_be_visible()
    page.context.clear_cookies()
    button(page, "Refresh").click()  # an expired sign-in leads back to the form
    for role in ("submit", "read"):
        page.get_by_label("Token").fill(TOKENS[role])
        page.keyboard.press("Enter")
        expect(page.get_by_text("read only")).to_be_visible()
        assert {page.request.post(f"{shop.pages['node1']}/act", data={"act": act}).status for act in ACTIONS} == {403}
        if role == "submit":
            button(page, "Sign out").click()
    for name in each_in_time(sights):
        show(page, shop, name)
        expect(page.get_by_role("main")).to_contain_text(sights[name])
        expect(page.get_by_text("Loading…")).to_have_count(0)
        assert set(page.locator("main button").all_inner_texts()) <= VIEWING_BUTTONS, name
        expect(page.get_by_role("checkbox")).to_have_count(0)
        for width in (390, 800, 1280):
            page.set_viewport_size({"width": width, "height": 800})
            assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{name} is wider than {width}"
    list(shop.client.resolve_doubts(doubted, "executed"))


def test_tasks_in_doubt_are_searched_and_only_the_listed_ones_are_resolved(page: Page, shop: Shop) -> None:
    listed = shop.doubt([21, 22])
    show(page, shop, "doubts")
    page.get_by_label("Error contains").fill("no such reason")
    page.keyboard.press("Enter")
    expect(page.get_by_text("No tasks in doubt match the filter.")).to_be_visible()
    page.get_by_label("Error contains").fill(" BANK ")
    page.keyboard.press("Enter")
    expect(page.get_by_text("2 of 2")).to_be_visible()
    [later] = shop.doubt([23])
    button(page, "Mark all matching as done").click()
    expect(page.get_by_role("dialog")).to_contain_text("2 tasks")
    confirm(page, "Mark as done")
    expect(page.get_by_role("status")).to_have_text("2 marked as done")
    assert [one.state for one in shop.client.statuses([*listed, later])] == [TaskState.DONE] * 2 + [TaskState.IN_DOUBT]
    page.get_by_role("link", name=str(later), exact=True).click()
    button(page, "Run again").click()
    confirm(page, "Run again")
    assert shop.client.result(later) == "paid 23"


def test_a_lost_worker_leaves_a_trace_and_its_task_is_cancelled_when_a_worker_returns(page: Page, shop: Shop) -> None:
    stopped, orphan = shop.client.submit("report", "monday"), shop.client.submit("report", "tuesday")
    show(page, shop, "lanes")
    for task in (stopped, orphan):
        row = page.get_by_role("row").filter(has=page.get_by_role("link", name=str(task.key), exact=True))
        expect(row).to_contain_text("worker1")
    shop.client.cancel([stopped.key])
    assert until(lambda: shop.client.explain(stopped.key).runs, "the history has the cancelled run")[0].run_s > 0
    until(lambda: orphan.status().attempt, "the run is claimed")
    commands.kill_tree(shop.cluster.workers[0].pid)
    show(page, shop, "")
    expect(page.get_by_role("list", name="Alerts")).to_contain_text("worker worker1: the worker was lost")
    expect(page.get_by_role("row").filter(has_text="worker1")).to_contain_text("Lost")
    show(page, shop, f"tasks?key={orphan.key}")
    button(page, "Cancel").click()
    confirm(page, "Cancel task")
    expect(page.get_by_role("status")).to_contain_text("will be cancelled when a worker takes it over")
    expect(page.get_by_text("The cancellation is recorded")).to_be_visible()
    expect(page.get_by_role("listitem").filter(has_text="Attempt 1")).to_contain_text(re.compile("lost.*worker1", re.S))
    shop.cluster.start_worker()
    until(lambda: orphan.status().state is TaskState.CANCELLED, "the new worker has cancelled it")
