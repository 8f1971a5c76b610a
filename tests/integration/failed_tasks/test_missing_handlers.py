"""Tasks whose handler no node has can be counted, renamed and purged. The tests share two real nodes."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import TaskState
from tests.clusters import Clusters
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.limits import steered_handlers
from tests.integration.limits.test_steering import await_limit, codes
from tests.waiting import until, until_finished

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

TASKS, WITHIN_S = 40, 30.0
OLD = """
from quorate import handler
@handler
def resize(folder): raise AssertionError("it was gone")
@handler
def gone(folder): raise AssertionError("it was gone")
"""


class Left:
    """Two nodes, and tasks of a plugin that was disabled before they could run."""

    def __init__(self, clusters: Clusters) -> None:
        self.effects, plugins = clusters.folder / "effects", clusters.folder / "plugins"
        self.effects.mkdir()
        plugins.mkdir()
        (plugins / "old.py").write_text(OLD)
        self.cluster = clusters.start(2, [steered_handlers.__name__], env={"QUORATE_PLUGINS": str(plugins)})
        self.apis = self.cluster.apis
        self.client = self.cluster.client
        for name in ("resize", "gone"):
            self.client.pause(f"handler:{name}")
            await_limit(self.apis, f"handler:{name}")
        self.keys = {name: self.submit(name) for name in ("resize", "gone")}
        self.client.pause("source:plugins/old")
        until(lambda: ["gone" in view.handlers for view in self.client.nodes()] == [False] * 2, "no node has them")
        for name in ("resize", "gone"):
            self.client.resume(f"handler:{name}")

    def submit(self, name: str) -> list[int]:
        return list(submit_spread(self.client, name, [(str(self.effects),)] * TASKS).keys)

    def waiting(self, api: str) -> dict[str, int] | None:
        """Return this node's counts of tasks without a handler, or None while they are incomplete."""
        with Client(api) as one:
            (view,) = one.handlers()
            return {waits.handler: waits.tasks for waits in view.waiting} if view.is_all_waiting else None

    def runs(self, keys: Sequence[int]) -> list[int]:
        files = [self.effects / str(key) for key in keys]
        return [len(file.read_bytes().splitlines()) if file.exists() else 0 for file in files]

    def states(self, name: str) -> set[TaskState]:
        return {status.state for status in self.client.statuses(self.keys[name])}


@pytest.fixture(scope="module")
def left(module_clusters: Clusters) -> Left:
    return Left(module_clusters)


def test_tasks_without_a_handler_are_counted_by_every_node_and_block_nothing(left: Left) -> None:
    for api in left.apis:
        until(lambda api=api: left.waiting(api) == {"gone": TASKS, "resize": TASKS}, f"{api} counts them")  # type: ignore[misc]
    assert left.client.nodes()[0].counters["missing_handler"] == 2 * TASKS
    others = left.submit("held")
    until_finished(left.client, others, WITHIN_S)
    assert left.runs(others) == [1] * TASKS
    assert left.states("gone") == {TaskState.WAITING}
    (why,) = left.client.explain(left.keys["gone"][0]).whys
    assert (why.code, "`quorate handlers rename gone NEW`" in why.sentence) == ("no-handler", True)


def test_a_rename_applies_to_queued_and_new_tasks(left: Left) -> None:
    client, folder = left.client, str(left.effects)
    # Given
    with pytest.raises(Refused, match="no node has a handler 'resize'"):
        client.submit("resize", folder)
    with pytest.raises(Refused, match=r"no node has a handler 'fre'; there are: .*free"):
        client.rename_handler("resize", "fre")
    # When
    (renamed,) = client.rename_handler("resize", "free", who="ann@desk").renames
    keys = [*left.keys["resize"], client.submit("resize", folder).key]
    # Then
    until_finished(client, keys, WITHIN_S)
    assert left.runs(keys) == [1] * (TASKS + 1)
    assert (renamed.old, renamed.new, renamed.who) == ("resize", "free", "ann@desk")
    with pytest.raises(Refused, match=r"free\(folder.*\) cannot be called with these arguments"):
        client.submit("resize")
    limits = client.limits()
    assert [change.subject for change in limits.paused] == ["source:plugins/old"]
    assert (limits.history[-1].verb, limits.history[-1].subject) == ("rename", "handler:resize => free")
    # When
    assert client.unrename_handler("resize").renames == ()
    # Then
    with pytest.raises(Refused, match="no node has a handler 'resize'"):
        client.submit("resize", folder)


def test_tasks_without_a_handler_can_be_purged(left: Left) -> None:
    left.client.purge("handler:gone")
    until_finished(left.client, left.keys["gone"], WITHIN_S)
    assert left.states("gone") == {TaskState.CANCELLED}
    until(lambda: codes(left.client, left.keys["gone"][0]) == ["purged"], "the history knows its handler")
    until(lambda: (waiting := left.waiting(left.apis[1])) is not None and "gone" not in waiting, "none of them waits")
