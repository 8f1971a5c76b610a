"""On real nodes, each firing of a schedule runs exactly once, even when leaders or all nodes are killed."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from quorate.cluster.values.views import ScheduleView
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = pytest.mark.timeout(300)

HANDLERS = ("tests.integration.delays.scheduled_handlers",)
WITHIN_S = 60.0


class ClusterHarness:
    """Three nodes, a client, and a folder with one file per fire time."""

    def __init__(self, clusters: Clusters) -> None:
        self.cluster = clusters.start(3, HANDLERS)
        self.nodes = self.cluster.nodes
        self.client = self.cluster.client
        self.folder = clusters.folder / "runs"
        self.folder.mkdir()

    def add(self, name: str, handler: str, **options: Any) -> None:
        arguments = {"folder": str(self.folder / name), **options.pop("arguments", {})}
        (self.folder / name).mkdir()
        self.client.schedules.add(name, handler, arguments, time_argument="fire_time", **options)

    def look(self, name: str) -> ScheduleView:
        [view] = self.client.schedules.list(name)
        return view

    def runs(self, name: str) -> dict[int, list[str]]:
        """Return the recorded lines, by fire time."""
        found = {int(path.name): path.read_text().split() for path in (self.folder / name).iterdir()}
        return dict(sorted(found.items()))

    def leader(self) -> str:
        """Return the name of the leader if it is ready, otherwise ""."""
        return next((view.name for view in self.client.nodes() if view.is_leader and view.ready), "")

    def end(self, name: str) -> ScheduleView:
        """Pause the schedule, and wait until all its firings have run."""
        self.client.schedules.pause(name)
        views: list[ScheduleView] = []

        def is_over() -> bool:
            """A node that was killed a moment ago may not know of the pause yet, nor of the last firings before it."""
            views.append(self.look(name))
            return views[-1].is_paused and views[-1].waiting == 0

        until(is_over, "all firings are stored")
        view = views[-1]
        # Firings end in any order, and a run creates its file before it writes the line.
        until(lambda: sum(map(bool, self.runs(name).values())) >= view.fired, f"{view.fired} firings have run")
        self.client.wait([view.last_key], WITHIN_S)
        return view


@pytest.fixture(scope="module")
def harness(module_clusters: Clusters) -> ClusterHarness:
    return ClusterHarness(module_clusters)


def each_second_ran_once(harness: ClusterHarness, name: str) -> int:
    """Check that the schedule ran exactly once per second, and return the number of firings."""
    view = harness.end(name)
    runs = harness.runs(name)
    assert view.skipped == ""
    assert [len(lines) for lines in runs.values()] == [1] * view.fired
    first = min(runs)
    assert list(runs) == [first + 1000 * number for number in range(view.fired)]
    return view.fired


def kill_leaders(harness: ClusterHarness, name: str, *, kills: int, firings: int) -> None:
    """Kill and restart each leader as soon as it has fired, until there were enough kills and firings."""
    killed = fired = 0
    while killed < kills or fired < firings:
        until(lambda seen=fired: harness.look(name).fired > seen, "the schedule fires")  # type: ignore[misc]
        leader = harness.leader()
        if leader:
            view = harness.look(name)
            fired, stored = view.fired, view.fired - view.waiting
            fire_times = {view.last_ms - 1000 * number for number in range(stored)}
            harness.cluster.kill(leader)
            harness.cluster.start_node(leader)
            killed += 1
            # A task that is in flight during several deaths in a row would be dead-lettered as their cause.
            until(lambda seen=fire_times: harness.runs(name).keys() >= seen, "the earlier firings have run")


def test_no_firing_is_lost_or_duplicated_while_leaders_are_killed(harness: ClusterHarness) -> None:
    harness.add("ticks", "tick", every_s=1)
    kill_leaders(harness, "ticks", kills=2, firings=5)
    assert each_second_ran_once(harness, "ticks") >= 5


def test_a_stop_of_the_whole_cluster_loses_nothing(harness: ClusterHarness) -> None:
    harness.add("stopped", "tick", every_s=1)
    until(lambda: len(harness.runs("stopped")) >= 1, "it has begun")
    for node in harness.nodes:
        harness.cluster.kill(node["name"])
    harness.cluster.up()
    each_second_ran_once(harness, "stopped")


def test_manual_runs_with_overlap_queue_do_not_overlap(harness: ClusterHarness) -> None:
    harness.add("queued", "last", every_s=3600, overlap="queue", arguments={"for_s": 0.3})
    keys = [harness.client.schedules.run("queued").key for _ in range(3)]
    harness.client.wait(keys, WITHIN_S)
    spans = [tuple(map(float, lines)) for lines in harness.runs("queued").values()]
    assert len(spans) == 3
    assert all(later[0] >= sooner[1] for sooner, later in pairwise(spans))


@pytest.mark.slow
def test_firings_wait_while_no_node_has_their_handler(harness: ClusterHarness) -> None:
    harness.add("held", "tick", every_s=1)
    until(lambda: len(harness.runs("held")) >= 1, "it has begun")
    source = f"source:{harness.client.handlers()[0].sources[0].name}"
    harness.client.pause(source)
    until(lambda: harness.look("held").waiting >= 2, "two firings wait")
    harness.client.resume(source)
    each_second_ran_once(harness, "held")
