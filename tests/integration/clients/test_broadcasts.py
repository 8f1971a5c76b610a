"""Broadcasts between the clients of three real nodes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorate import Refused, Unavailable
from quorate.cluster.client.broadcasts import Broadcasts, Listener
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.values.broadcasts import DATA_BYTES_MAX, Broadcast
from tests.clusters import Cluster, Clusters
from tests.waiting import until

pytestmark = pytest.mark.timeout(120)

WITHIN_S = 30.0
SHOP, VIEWER = "shop-0123456789abcdef", "view-0123456789abcdef"
FORKING = """
import os, sys
from quorate.cluster.client.broadcasts import Broadcasts
from quorate.cluster.values.broadcasts import Broadcast

connection = Broadcasts(sys.argv[1], token=sys.argv[2])
listener = connection.listener()
listener.subscribe([("forked", "")])
if not os.fork():
    connection.publish([Broadcast("forked", "", b"from the child")])
    listener.close()
    os._exit(0)
assert os.wait()[1] == 0
print(listener.receive(30)[0].data.decode())
"""
GREEN = """
from gevent import monkey; monkey.patch_all()
import gevent, sys
from quorate.cluster.client.broadcasts import Broadcasts
from quorate.cluster.values.broadcasts import Broadcast

connection = Broadcasts(sys.argv[1], token=sys.argv[2])
listener = connection.listener()
listener.subscribe([("green", "")])
receiving = gevent.spawn(listener.receive, 30)
gevent.sleep(0)
connection.publish([Broadcast("green", "", b"from the child")])
print(receiving.get()[0].data.decode())
"""


@pytest.fixture(scope="module")
def cluster(module_clusters: Clusters) -> Iterator[Cluster]:
    tokens = module_clusters.folder / "tokens"
    tokens.write_text(f"submit shop {SHOP}\nread viewer {VIEWER}\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_TOKEN", VIEWER)
        yield module_clusters.start(3, env={"QUORATE_API_TOKENS": str(tokens)})


def subscribed(connection: Broadcasts, channel: str, key: str = "") -> Listener:
    listener = connection.listener()
    listener.subscribe([(channel, key)])
    return listener


def received(listener: Listener, count: int) -> list[Broadcast]:
    messages: list[Broadcast] = []
    while len(messages) < count and (more := listener.receive(WITHIN_S)):
        messages += more
    return messages


def counters(cluster: Cluster, name: str) -> dict[str, int]:
    return {view.name: view.counters[name] for view in cluster.client.nodes()}


def test_listeners_on_all_nodes_receive_what_is_published_right_after_they_subscribe(cluster: Cluster) -> None:
    connections = [Broadcasts(api, token=SHOP) for api in cluster.apis]
    listeners = [subscribed(each, "news", key) for each, key in zip(connections, ["", "", "b"], strict=True)]
    messages = [
        Broadcast("news", "a", b"1"),
        Broadcast("news", "a", bytes(DATA_BYTES_MAX)),
        Broadcast("news", "b", b""),
    ]
    assert "news" in connections[0].publish(messages)
    assert received(listeners[0], 3) == received(listeners[1], 3) == messages
    assert received(listeners[2], 1) == messages[2:]
    assert listeners[2].receive(0) == []
    for listener in listeners:
        listener.close()
    until(lambda: "news" not in connections[0].publish([]), "the channel has no listener")


def test_a_process_that_keeps_receiving_knows_which_channels_have_listeners(cluster: Cluster) -> None:
    worker = Broadcasts(cluster.apis[0], token=SHOP)
    assert worker.is_heard("events")
    listener = worker.listener()
    with ThreadPoolExecutor(1) as thread:
        receiving = thread.submit(listener.receive, 3 * WITHIN_S)
        until(lambda: not worker.is_heard("events"), "the worker knows that events have no listener")
        monitor = Broadcasts(cluster.apis[1], token=SHOP)
        events = subscribed(monitor, "events")
        until(lambda: worker.is_heard("events"), "the worker knows of the monitor")
        events.close()
        until(lambda: not worker.is_heard("events"), "the worker knows that the monitor has left")
        listener.subscribe([("control", "")])
        monitor.publish([Broadcast("control", "", b"ping")])
        assert receiving.result(WITHIN_S) == [Broadcast("control", "", b"ping")]
        receiving = thread.submit(listener.receive, 3 * WITHIN_S)
        listener.close()
        assert receiving.result(WITHIN_S) == []


@pytest.mark.parametrize(("token", "message"), [(VIEWER, "requires submit"), ("x" * 20, "does not know the token")])
def test_broadcasts_need_the_role_submit(cluster: Cluster, token: str, message: str) -> None:
    connection = Broadcasts(cluster.addresses, token=token)
    listener = connection.listener()
    for call in (lambda: connection.publish([]), lambda: listener.subscribe([]), lambda: listener.receive(0)):
        with pytest.raises(Refused, match=message):
            call()


def test_a_large_message_is_refused_and_a_stalled_listener_loses_its_oldest(cluster: Cluster) -> None:
    connection = Broadcasts(cluster.apis[0], token=SHOP)
    with pytest.raises(Refused, match="the limit is"):
        connection.publish([Broadcast("bulk", "", bytes(DATA_BYTES_MAX + 1))])
    listener = subscribed(connection, "bulk")
    connection.publish([Broadcast("bulk", key, bytes(3 << 20)) for key in "abcdefg"])
    assert [message.key for message in listener.receive(0)] == ["f", "g"]
    assert counters(cluster, "broadcasts_dropped")["node1"] == 5
    listener.close()


@pytest.mark.parametrize("program", [FORKING, GREEN], ids=["fork", "gevent"])
def test_a_forked_child_or_a_greenlet_can_publish(cluster: Cluster, program: str) -> None:
    words = [sys.executable, "-c", program, cluster.addresses, SHOP]
    done = subprocess.run(words, capture_output=True, text=True, timeout=2 * WITHIN_S, check=False)
    assert done.stdout == "from the child\n", done.stderr


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM, signal.SIGSTOP], ids=lambda how: how.name)
def test_a_client_and_its_listeners_move_when_their_node_fails(clusters: Clusters, how: signal.Signals) -> None:
    cluster = clusters.start(3)
    connection = Broadcasts(cluster.addresses)
    polling, idle = subscribed(connection, "control"), subscribed(connection, "replies")
    [name] = [name for name, count in counters(cluster, "broadcast_listeners").items() if count]
    with ThreadPoolExecutor(1) as thread:
        receiving = thread.submit(polling.receive, 2 * WITHIN_S)
        os.kill(next(node["pid"] for node in cluster.nodes if node["name"] == name), how)
        other = Broadcasts(next(node["api"] for node in cluster.nodes if node["name"] != name))

        def has_received() -> bool:
            other.publish([Broadcast("control", "", b"ping")])
            return receiving.done()

        if how is signal.SIGTERM:
            cluster.await_end(name, timeout_s=WITHIN_S)
        until(has_received, "the listener has subscribed on another node")
        assert receiving.result()[0].data == b"ping"
    connection.publish([Broadcast("replies", "", b"pong")])
    assert idle.receive(WITHIN_S) == [Broadcast("replies", "", b"pong")]


def test_absent_nodes_are_reported() -> None:
    connection = Broadcasts(",".join(f"127.0.0.1:{port}" for port in free_ports(2)))
    with pytest.raises(Unavailable, match="no node accepts broadcasts"):
        connection.publish([])
