"""`quorate top`: two looks at the nodes become rates."""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.node.monitoring.activity import ClusterSample, activity
from quorate.cluster.values.views import BacklogView, LanesView, LaneView, NodeView, RunnerView

RUNNER = RunnerView(pid=9, form="process", is_long=False, slots=1, running=1, state="ready", rss_bytes=1000)
NODE = NodeView(
    name="n1",
    peer="n1:1",
    api="n1:2",
    pid=1,
    version="1",
    ready=True,
    leader="n1:1",
    is_leader=True,
    term=1,
    session=1,
    executed=0,
    high_water=0,
    state_hash="",
    kafka="",
    lanes=(
        LaneView(lane="cpu-short", queued=3, running=1, slots=2),
        LaneView(lane="io-long", queued=1, running=1, slots=4),
    ),
    counters={"done": 100, "dead": 1, "retried": 5},
)
LANES = LanesView(
    node="n1", runners=(RUNNER, RUNNER), backlog=(BacklogView(lane="cpu-short", tasks=7, seconds=1.5, paused=False),)
)


def test_what_was_counted_between_two_looks_is_told_by_the_second() -> None:
    before = ClusterSample(at_s=10.0, nodes=[NODE], lanes=[LANES], runs=[])
    later = replace(NODE, counters={"done": 300, "dead": 3, "retried": 9})
    restarted = replace(NODE, name="n2", peer="n2:1", is_leader=False, counters={"done": 4000})
    now = activity(before, ClusterSample(at_s=12.0, nodes=[later, restarted], lanes=[LANES], runs=[]))
    one, two = now.nodes
    assert (now.ended_per_s, now.failed_per_s) == (101.0, 3.0)
    assert (one.running, one.slots, one.queued, one.processes, one.memory_bytes) == (2, 6, 4, 2, 2000)
    assert (two.ended_per_s, two.processes) == (0.0, 0)
    assert now.backlog == LANES.backlog
    assert now.needs[0] == "2 of 2 nodes are ready; the leader is n1"
