"""Tests every page and action of the web UI in a real browser, on a real cluster, including node failures."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, expect

from quorate import DeadFilter
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.task_ids import uuid_of
from quorate.executor.internal_api import EDGES_S
from tests.clusters import Clusters
from tests.integration.limits.test_steering import await_limit
from tests.integration.web.page_browser import Shop, checked_page, chromium, confirm, guarded_page
from tests.waiting import each_in_time, until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

PICTURES = os.environ.get("QUORATE_PICTURES")  # a folder, for `make pictures`
ALL_RULES = {"runOnly": ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "best-practice"]}
CONTRAST = {"runOnly": ["color-contrast"]}
# Text that shows that each page has loaded.
SIGHTS = {
    "": "Round-trip times",
    "queues": "Waiting tasks",
    "lanes": "Worker processes",
    "handlers": "import_orders",
    "handlers?name=resize": "Run time distribution",
    "tasks": "Recent runs",
    "delayed": "Delayed tasks",
    "dead": "Dead-letter queue",
    "doubts": "Possible double effects",
    "schedules": "nightly",
    "limits": "Active limits",
}


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with chromium() as started:
        yield started


@pytest.fixture(scope="module")
def shop(browser: Browser, module_clusters: Clusters) -> Shop:
    made = Shop(module_clusters)
    made.client.submit_many("resize", [(f"{name}.jpg",) for name in range(300)])
    made.client.schedules.add("nightly", "resize", {"picture": "today.jpg"}, cron="0 2 * * *", zone="Europe/Berlin")
    made.dead = made.die("a.csv", "b.csv", "c.csv", "d.csv")
    made.doubted = made.doubt([17, 18, 19])
    return made


@pytest.fixture
def page(browser: Browser, shop: Shop) -> Iterator[Page]:
    with checked_page(browser) as opened:
        yield opened


def show(page: Page, shop: Shop, name: str, node: str = "node1") -> None:
    page.goto(f"{shop.pages[node]}/#{name}")
    expect(page.get_by_text(SIGHTS.get(name, "")).first).to_be_visible()


@pytest.mark.parametrize(("scheme", "width", "rules"), [("light", 1280, ALL_RULES), ("dark", 360, CONTRAST)])
def test_each_page_passes_accessibility_checks_and_fits_the_viewport(
    page: Page, shop: Shop, scheme: str, width: int, rules: dict[str, list[str]]
) -> None:
    page.emulate_media(color_scheme=scheme)  # type: ignore[arg-type]
    page.set_viewport_size({"width": width, "height": 800})
    for name in each_in_time(SIGHTS):
        show(page, shop, name)
        found = Axe().run(page, options=rules)
        assert found.violations_count == 0, f"{name or 'cluster'}: {found.generate_report()}"
        assert page.evaluate("document.documentElement.scrollWidth") <= width, f"{name or 'cluster'} is too wide"
        if PICTURES:
            page.screenshot(path=Path(PICTURES) / f"{name.partition('?')[0] or 'cluster'}-{scheme}.png", full_page=True)


def test_a_chart_has_axes_and_shows_its_values_to_the_pointer_and_the_keyboard(page: Page, shop: Shop) -> None:
    show(page, shop, "")
    figure = page.get_by_role("figure").filter(has_text="Run time")
    plot = figure.get_by_role("img")
    expect(plot).to_be_visible()
    expect(figure.locator(".value-tick").first).to_have_text("0 s")
    expect(figure.locator(".time-tick").first).to_have_text(re.compile(r"\d:\d\d"))
    values = figure.get_by_role("tooltip")
    plot.hover()
    expect(values).to_have_text(re.compile(r"p50 .+p95 ", re.DOTALL))
    page.get_by_role("heading", name="Quorate").hover()
    expect(values).to_have_count(0)
    plot.press("ArrowLeft")
    expect(values).to_be_visible()
    formats = (
        "import('/page/format.js').then((to) => [to.EDGES_S, [0, 15, 17].map(to.bucket), [150, 9000].map(to.seconds)])"
    )
    assert page.evaluate(formats) == [
        list(EDGES_S),
        ["≤ 1 ms", "60 s \N{EN DASH} 5 min", "> 30 min"],
        ["2 min 30 s", "2 h 30 min"],
    ]
    ticks = "import('/page/chart.js').then((chart) => [0, 3, 150, 408].map(chart.valueTicks))"
    assert page.evaluate(ticks) == [[0, 1], [0, 1, 2, 3], [0, 50, 100, 150], [0, 200, 400, 600]]


def test_user_supplied_text_is_escaped(page: Page, shop: Shop) -> None:
    show(page, shop, "dead")
    row = page.get_by_role("row").filter(has_text="a.csv")
    row.get_by_text("is no order").first.click()
    expect(row.locator("pre", has_text="<img src=x onerror=").first).to_be_visible()
    expect(row.locator("pre", has_text="Traceback (most recent call last)")).to_be_visible()
    assert page.locator("main img").count() == 0
    assert page.title() == "Dead letters · Quorate"


def test_a_dead_task_is_found_by_tenant_and_idempotency_key_and_corrected(page: Page, shop: Shop) -> None:
    task = shop.client.options(tenant="acme", unique="import:7").submit("import_orders", "e.csv")
    task.wait(60)
    show(page, shop, "dead?tenant=acme")
    expect(page.get_by_role("row").filter(has_text="import_orders")).to_contain_text("(acme)")
    show(page, shop, "tasks")
    page.get_by_label("Idempotency key").fill("import:7")
    page.get_by_role("button", name="Search").click()
    expect(page.get_by_role("definition").filter(has_text="acme")).to_be_visible()
    page.get_by_label("Corrected arguments").fill('["f.csv"]')
    page.get_by_role("button", name="Retry with these arguments").click()
    confirm(page, "Retry")
    expect(page.get_by_role("status")).to_contain_text("resubmitted as task")
    new_key = int(page.get_by_role("status").get_by_role("link").inner_text().split()[1])
    shop.client.wait([new_key], 60)
    assert "f.csv" in shop.client.status(new_key).error
    list(shop.client.settle_dead("discard", DeadFilter(tenant="acme")))


def test_dead_tasks_are_retried_by_selection_and_discarded_by_filter(page: Page, shop: Shop) -> None:
    show(page, shop, "dead")
    page.get_by_label(f"Select {shop.dead[1]}", exact=True).check()
    page.get_by_role("button", name="Retry selected").click()
    confirm(page, "Retry")
    expect(page.get_by_role("status")).to_contain_text("1 resubmitted")
    new_task = page.get_by_role("status").get_by_role("link").inner_text()
    show(page, shop, f"tasks?key={shop.dead[1]}")
    link = page.get_by_role("main").get_by_role("link", name=new_task, exact=True)
    expect(link).to_be_visible()
    expect(page.get_by_role("button", name="Retry")).to_have_count(0)
    link.click()
    expect(page.get_by_role("heading", name=f"import_orders {new_task.split()[1]}:")).to_be_visible()
    show(page, shop, "dead")
    page.get_by_label("Error contains").fill("c.csv")
    page.get_by_role("button", name="Search").click()
    expect(page.get_by_role("row")).to_have_count(2)
    page.get_by_role("button", name="Discard all matching").click()
    confirm(page, "Discard")
    expect(page.get_by_text("No dead tasks match the filter.")).to_be_visible()
    assert "page_act act=dead-discard who=web page, 127.0.0.1" in shop.logs["node1"].read_text()


def test_delayed_tasks_are_seen_and_cancelled(page: Page, shop: Shop) -> None:
    later = [shop.client.submit("resize", "later.jpg", delay_s=3600 + hour) for hour in range(2)]
    retried = shop.client.submit("fetch", "https://shop.example")
    until(lambda: retried.status().state is TaskState.RETRYING, "it failed once")
    show(page, shop, "delayed")
    expect(page.get_by_role("row").filter(has_text=str(retried.key))).to_contain_text("ConnectionError: it is closed")
    page.get_by_label(f"Select {later[0].key}", exact=True).check()
    page.get_by_role("button", name="Cancel selected").click()
    confirm(page, "Cancel tasks")
    expect(page.get_by_label(f"Select {later[0].key}", exact=True)).to_have_count(0)
    until(lambda: later[0].status().state is TaskState.CANCELLED, "the selected task is cancelled")
    page.get_by_label("Handler").fill("fetch")
    page.get_by_role("button", name="Search").click()
    page.get_by_role("button", name="Cancel all matching").click()
    confirm(page, "Cancel tasks")
    until(lambda: retried.status().state is TaskState.CANCELLED, "all of its handler are cancelled")
    assert later[1].status().state is TaskState.DELAYED


def test_a_queue_shows_its_counts_its_reason_and_its_tasks(page: Page, shop: Shop) -> None:
    shop.client.pause("handler:scan")
    try:
        await_limit(shop.apis, "handler:scan")
        many = shop.client.submit_many("scan", [(f"page-{number}.png",) for number in range(60)])
        own = shop.client.options(tenant="ann").submit("scan", "<b>ann</b>.png")
        show(page, shop, "queues")
        queue = page.get_by_role("row").filter(has_text="the handler is paused")
        queue.get_by_role("link", name="61").click()
        expect(page.get_by_label("Handler", exact=True)).to_have_value("scan")
        expect(page.get_by_role("button", name="Cancel: task")).to_have_count(50)
        expect(page.get_by_text("'page-0.png'")).to_be_visible()
        if PICTURES:
            page.screenshot(path=Path(PICTURES) / "queues-waiting.png")
        page.get_by_role("link", name="More tasks").click()
        expect(page.get_by_role("button", name="Cancel: task")).to_have_count(11)
        page.get_by_label("Tenant").fill("ann")
        page.get_by_role("button", name="Search").click()
        expect(page.get_by_role("button", name="Cancel: task")).to_have_count(1)
        expect(page.get_by_text("'<b>ann</b>.png'")).to_be_visible()
        page.get_by_role("button", name=f"Cancel: task {own.key}").click()
        confirm(page, "Cancel task")
        expect(page.get_by_text("No waiting tasks match the filter.")).to_be_visible()
        until(lambda: own.status().state is TaskState.CANCELLED, "it is cancelled")
        shop.client.cancel(many.keys)
    finally:
        shop.client.resume("handler:scan")


def test_a_retry_shows_its_traceback_and_delayed_tasks_run_now(page: Page, shop: Shop) -> None:
    retried = shop.client.submit("fetch_later", "https://down.example")
    later = shop.client.submit("resize", "early.jpg", delay_s=3600)
    until(lambda: retried.status().due_ms > 0, "it failed once")
    show(page, shop, "queues?state=retrying&handler=fetch_later")
    row = page.get_by_role("row").filter(has_text="https://down.example")
    expect(row).to_contain_text("Attempt 1: ")
    if PICTURES:
        page.screenshot(path=Path(PICTURES) / "queues-retrying.png")
    row.get_by_role("link", name=str(retried.key)).click()
    expect(page.locator("pre", has_text="Traceback (most recent call last)")).to_contain_text("in fetch_later")
    expect(page.locator("pre", has_text='fetch_later("https://down.example")')).to_be_visible()
    if PICTURES:
        page.screenshot(path=Path(PICTURES) / "task-retrying.png", full_page=True)
    page.get_by_role("button", name="Run now").click()
    confirm(page, "Run now")
    assert retried.result() == "fetched"
    show(page, shop, "queues?state=delayed")
    page.get_by_role("button", name=f"Run now: task {later.key}").click()
    confirm(page, "Run now")
    assert later.result() == "800/early.jpg"


def test_tasks_in_doubt_are_resolved_singly_and_by_handler(page: Page, shop: Shop) -> None:
    show(page, shop, "doubts")
    page.get_by_label(f"Select {shop.doubted[0]}", exact=True).check()
    page.get_by_role("button", name="Mark selected as done").click()
    confirm(page, "Mark as done")
    until(lambda: shop.client.status(shop.doubted[0]).state is TaskState.DONE, "it counts as done")
    page.get_by_label("Handler").fill("pay")
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Run all matching again").click()
    confirm(page, "Run again")
    expect(page.get_by_text("No tasks in doubt match the filter.")).to_be_visible()
    shop.client.wait(shop.doubted, 30)
    assert shop.client.result(shop.doubted[2]) == "paid 19"


def test_a_schedule_can_be_run_paused_and_removed(page: Page, shop: Shop) -> None:
    show(page, shop, "schedules")
    page.get_by_role("button", name="Run now").click()
    confirm(page, "Run now")
    expect(page.get_by_role("status")).to_contain_text("nightly was submitted as task")
    page.get_by_role("button", name="Pause").click()
    expect(page.get_by_text("paused by web page, 127.0.0.1")).to_be_visible()
    page.get_by_role("button", name="Resume").click()
    expect(page.get_by_text("paused by")).to_have_count(0)
    page.get_by_role("button", name="Remove").click()
    confirm(page, "Remove")
    expect(page.get_by_text("There are no schedules.")).to_be_visible()


def test_a_task_is_looked_up_and_cancelled(page: Page, shop: Shop) -> None:
    running = shop.client.submit("report", "monday")
    done = shop.client.submit("resize", "cat.jpg", width=300)
    assert done.result() == "300/cat.jpg"
    show(page, shop, "tasks")
    page.get_by_label("Task key").fill(uuid_of(done.key))  # the node resolves an ID that differs from the key
    search = page.get_by_role("button", name="Search")
    background = search.evaluate("button => getComputedStyle(button).backgroundColor")
    search.hover()
    expect(search).to_have_css("background-color", background)  # its white text stays readable under the pointer
    search.click()
    expect(page.get_by_text('"300/cat.jpg"')).to_be_visible()
    expect(page.get_by_role("listitem").filter(has_text="succeeded")).to_be_visible()
    expect(page.get_by_text("cat.jpg is 300 wide")).to_be_visible()
    until(lambda: running.status().state is TaskState.RUNNING, "it runs")
    dependent = shop.client.options(after=running, run_if="finished").submit("resize", "dog.jpg", width=300)
    page.get_by_label("Find a task").fill(str(dependent.key))
    page.keyboard.press("Enter")
    page.get_by_role("link", name=str(dependent.key)).click()
    page.get_by_role("link", name=f"task {running.key}").click()
    expect(page.get_by_role("heading", name=f"{running.key}: running")).to_be_visible()
    page.get_by_role("button", name="Cancel", exact=True).click()
    confirm(page, "Cancel task")
    until(lambda: running.status().state is TaskState.CANCELLED, "it is cancelled")
    assert dependent.result() == "300/dog.jpg"


def test_a_job_is_shown_retried_and_cancelled(page: Page, shop: Shop, tmp_path: Path) -> None:
    def show_job(key: int) -> None:
        """The search for dependents is bounded, so a busy node may need several."""

        def has_dependents() -> bool:
            page.goto("about:blank")
            show(page, shop, f"tasks?key={key}")
            expect(page.get_by_role("heading", name=f"resize {key}:")).to_be_visible()
            return page.get_by_text("for this one:").is_visible()

        until(has_dependents, "the page lists the dependents")

    client, [never] = shop.client, shop.client.reserve(1)
    (broken := tmp_path / "broken").touch()
    parts = client.submit_many("fetch_picture", [("",), (str(broken),), (str(broken),)])
    last = client.options(after=parts).submit("resize", "album.jpg")
    waiting = client.options(after=[last, never]).submit("resize", "cover.jpg")
    follower = client.options(after=waiting).submit("resize", "back.jpg")
    last.wait()
    show_job(last.key)
    dependencies, dependents = (page.get_by_role("region", name=name) for name in ("Dependencies", "Dependents"))
    expect(dependencies.get_by_role("definition")).to_have_text(["1", "0", "0", "2"])
    expect(dependencies.get_by_role("link")).to_have_text([f"task {key}" for key in parts.keys[1:]])
    expect(dependents.get_by_role("link")).to_have_text([f"task {waiting.key}"])
    assert (found := Axe().run(page, options=ALL_RULES)).violations_count == 0, found.generate_report()
    if PICTURES:
        page.screenshot(path=Path(PICTURES) / "job.png", full_page=True)
    broken.unlink()
    page.get_by_role("button", name="Retry with dependencies").click()
    confirm(page, "Retry with dependencies")
    expect(page.get_by_text("This task was retried as")).to_be_visible()
    until(lambda: (found := client.explain(waiting.key).dependencies) and found.counts.done, "the retry has succeeded")
    show_job(waiting.key)
    expect(dependents.get_by_role("link")).to_have_text([f"task {follower.key}"])
    page.get_by_role("button", name="Cancel with dependents").click()
    confirm(page, "Cancel with dependents")
    until(lambda: client.group([waiting.key, follower.key]).progress().cancelled == 2, "both are cancelled")


def test_runs_are_found_by_handler_state_and_error(page: Page, shop: Shop) -> None:
    show(page, shop, "tasks")
    page.get_by_label("Handler").fill("import_orders")
    page.get_by_label("State").select_option("dead")
    page.get_by_label("Error contains").fill("A.CSV")
    page.keyboard.press("Enter")
    expect(page.get_by_role("row")).to_have_count(2)
    page.get_by_role("link", name=str(shop.dead[0]), exact=True).click()
    life = page.get_by_role("list").filter(has_text="Accepted")
    expect(life.get_by_role("listitem")).to_have_count(3)
    expect(life).to_contain_text("Attempt 1 failed, will retry")
    expect(life).to_contain_text("Attempt 2 failed permanently")


def test_handlers_and_lanes_are_limited_and_paused(page: Page, shop: Shop) -> None:
    show(page, shop, "handlers?name=resize")
    page.get_by_label("Concurrency limit per node").fill("3")
    page.get_by_role("button", name="Set").click()
    expect(page.get_by_text("Active, limited to 3 per node")).to_be_visible()
    page.get_by_role("button", name="Pause").click()
    confirm(page, "Pause")
    await_limit(shop.apis, "handler:resize")
    waiting = shop.client.submit("resize", "late.jpg")
    page.get_by_role("button", name="Purge queued tasks").click()
    confirm(page, "Purge")
    until(lambda: waiting.status().state is TaskState.CANCELLED, "it was purged")
    page.get_by_role("button", name="Resume").click()
    expect(page.get_by_role("button", name="Resume")).to_have_count(0)
    show(page, shop, "lanes")
    row = page.get_by_role("row").filter(has_text="long, I/O-bound")
    row.get_by_role("button", name="Pause").click()
    confirm(page, "Pause")
    expect(page.get_by_text("Lane io-long is paused.")).to_be_visible()
    show(page, shop, "limits")
    page.get_by_role("row").filter(has_text="lane:io-long").get_by_role("button", name="Resume").click()
    # The pause's row and its alert disappear separately. Each moves the next button, and a click would miss it.
    expect(page.get_by_role("button", name="Resume")).to_have_count(0)
    expect(page.get_by_text("Lane io-long is paused.")).to_have_count(0)
    page.get_by_role("row").filter(has_text="limited to 3").get_by_role("button", name="Clear").click()
    until(lambda: shop.client.limits().numbers == (), "the limit is cleared")
    page.get_by_label("Subject").fill("rate:absent")
    page.get_by_role("spinbutton", name="Limit").fill("300")
    page.get_by_role("button", name="Set limit").click()
    page.get_by_role("row").filter(has_text="limited to 300 starts per minute").get_by_role("button").click()
    until(lambda: shop.client.limits().numbers == (), "the rate limit is cleared")


def test_a_guarded_page_asks_for_a_token_once(browser: Browser) -> None:
    with guarded_page("read wall " + "r" * 16) as address:
        page = browser.new_page()
        page.goto(address)
        page.get_by_label("Token").fill("w" * 16)
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_contain_text("invalid token")
        page.get_by_label("Token").fill("r" * 16)
        page.keyboard.press("Enter")
        expect(page.get_by_text("wall")).to_be_visible()
        page.reload()
        expect(page.get_by_text("read only")).to_be_visible()
        assert page.evaluate("document.cookie") == ""
        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_label("Token")).to_be_visible()
        page.close()


def test_a_page_asks_for_a_token_only_when_the_node_has_required_one(browser: Browser) -> None:
    with guarded_page("read wall " + "r" * 16) as address:
        page, held = browser.new_page(), []
        page.route("**/session", lambda route: held.append(route))
        page.goto(address)
        expect(page.get_by_text("Loading…")).to_be_visible()
        expect(page.get_by_label("Token")).to_have_count(0)
        until(lambda: page.title() is not None and held, "the page asks for its session")[0].continue_()
        expect(page.get_by_label("Token")).to_be_visible()
        page.close()


def test_an_operator_can_troubleshoot_in_the_web_ui_and_the_cli(page: Page, shop: Shop, tmp_path: Path) -> None:
    """Covers a slow handler, a blocked lane, a dead task, a task in doubt and a node failure."""
    gate = tmp_path / "gate"
    shop.client.submit_many("scan", [(f"{name}.png",) for name in range(8)]).wait(30)
    held = shop.client.submit("invoice", "may", str(gate))
    dead, (doubted,) = shop.die("e.csv", "f.csv"), shop.doubt([40])
    # Find the slow handler; the others take a few milliseconds
    show(page, shop, "handlers")
    expect(page.get_by_role("row").filter(has_text="scan")).to_contain_text(re.compile(r"500 ms|\d s"))
    # Find the task that occupies the long lane, and its node
    show(page, shop, "lanes")
    page.get_by_role("row").filter(has_text="invoice").get_by_role("link", name=str(held.key)).click()
    expect(page.get_by_text("The task has been running on node")).to_be_visible()
    owner = shop.client.status(held.key).node
    assert owner is not None
    # Retry a dead task, and resolve a task in doubt
    show(page, shop, "dead")
    page.get_by_label(f"Select {dead[0]}", exact=True).check()
    page.get_by_role("button", name="Retry selected").click()
    confirm(page, "Retry")
    show(page, shop, "doubts")
    page.get_by_label(f"Select {doubted}", exact=True).check()
    page.get_by_role("button", name="Mark selected as done").click()
    confirm(page, "Mark as done")
    until(lambda: shop.client.status(doubted).state is TaskState.DONE, "it counts as done")
    # The node with the long task dies, and another node restarts the task
    witness = next(name for name in shop.pages if name != owner)
    show(page, shop, "", witness)
    shop.cluster.kill(owner)
    expect(page.get_by_text("If one more node fails, the cluster loses its quorum.")).to_be_visible()
    expect(page.get_by_text(f"{owner}: the node is not responding")).to_be_visible()
    until(lambda: shop.client.status(held.key).node not in (None, owner), "its work has moved", 40)
    until(
        lambda: any("has been running on" in why.sentence for why in shop.client.explain(held.key).whys),
        "the new node has started the task that it claimed",
    )

    # Do the same on the command line
    assert "scan" in shop.cluster.output_of("labels")
    assert f"{held.key}" in shop.cluster.output_of("lanes")
    assert "the task has been running on" in shop.cluster.output_of("explain", str(held.key))
    shop.cluster.output_of("dead", "retry", str(dead[1]), "--yes")
    (again,) = shop.doubt([41])
    shop.cluster.output_of("doubt", "resolve", str(again), "--executed")
    until(lambda: shop.client.status(again).state is TaskState.DONE, "it counts as done")
    shop.cluster.start_node(owner)
    gate.touch()
    held.wait(60)
    until(lambda: len(json.loads(shop.cluster.output_of("nodes", "--json"))) == 3, "all nodes answer")


def test_the_page_reconnects_after_its_node_restarts(page: Page, shop: Shop) -> None:
    show(page, shop, "")
    shop.cluster.kill("node1")
    expect(page.get_by_text("Connection to this node lost at")).to_be_visible()
    shop.cluster.start_node("node1")
    expect(page.get_by_text("Connection to this node lost at")).to_have_count(0)
