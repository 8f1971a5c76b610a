"""The routing of broadcasts between listeners and nodes, and its bounds."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from quorate.cluster.node.broadcasts import listeners, peer_links
from quorate.cluster.node.broadcasts.exchange import Exchange
from quorate.cluster.node.broadcasts.peer_links import MAGIC, Piece, decode_from_peer, encode_for_peer
from quorate.cluster.values.broadcasts import DATA_BYTES_MAX, NAME_BYTES_MAX, Broadcast, Subscribe
from quorate.cluster.values.errors import Unavailable
from quorate.consensus.replica.raft_thread import MESSAGE_BYTES_MAX


class Nodes:
    """Three exchanges, whose messages arrive immediately unless `is_lost` says otherwise."""

    def __init__(self) -> None:
        self.exchanges = {name: Exchange() for name in "abc"}
        self.cut_off: set[str] = set()
        self.now = 0.0
        self.sent: list[tuple[str, object]] = []
        self.is_lost: Callable[[object], bool] = lambda _: False

    def __getitem__(self, name: str) -> Exchange:
        return self.exchanges[name]

    def subscribe(self, node: str, listener: str, *subscriptions: tuple[str, str], revision: int = 0) -> None:
        self[node].listeners.subscribe(Subscribe(listener, revision, frozenset(subscriptions)), self.now)
        self.settle()

    def publish(self, node: str, *messages: Broadcast) -> None:
        self[node].publish(messages)
        self.settle()

    def settle(self, after_s: float = 0.0) -> None:
        self.now += after_s
        before = -1
        while before < len(self.sent):
            before = len(self.sent)
            for name, exchange in self.exchanges.items():
                peers = set() if name in self.cut_off else self.exchanges.keys() - self.cut_off - {name}
                exchange.expire(self.now)
                for peer, message in exchange.advance(peers, self.now):
                    self.sent.append((peer, message))
                    data = encode_for_peer(message)
                    assert len(data) <= MESSAGE_BYTES_MAX
                    if not self.is_lost(message):
                        self[peer].receive(name, decode_from_peer(data), self.now)


def note(text: str, key: str = "") -> Broadcast:
    return Broadcast("news", key, text.encode())


@pytest.fixture
def nodes() -> Nodes:
    return Nodes()


def test_nothing_is_sent_without_a_listener(nodes: Nodes) -> None:
    nodes.publish("a", note("unheard"))
    nodes.settle(60)
    assert nodes.sent == []
    assert nodes["a"].is_idle


def test_each_matching_listener_receives_a_message_once_and_in_order(nodes: Nodes) -> None:
    nodes.subscribe("a", "all", ("news", ""), ("news", "x"))
    nodes.subscribe("b", "only x", ("news", "x"))
    nodes.subscribe("c", "other", ("weather", ""))
    nodes.sent.clear()
    messages = [note("1", "x"), note("2", "y"), note("3"), note("4", "x")]
    nodes.publish("a", *messages)
    assert nodes["a"].listeners.take("all") == messages
    assert nodes["b"].take_woken() == {"only x"}
    assert nodes["b"].listeners.take("only x") == [messages[0], messages[3]]
    assert "c" not in {peer for peer, _ in nodes.sent}


def test_a_subscription_is_announced_only_when_every_peer_has_confirmed_it(nodes: Nodes) -> None:
    nodes.is_lost = lambda _: True
    nodes.subscribe("a", "one", ("news", ""))
    assert not nodes["a"].is_announced(frozenset({"news"}))
    nodes.is_lost = lambda _: False
    nodes.settle(peer_links.RECEIPT_WITHIN_S)
    assert nodes["a"].is_announced(frozenset({"news"}))
    assert nodes["b"].channels == nodes["c"].channels == {"news"}


def test_a_late_poll_does_not_undo_a_newer_subscription(nodes: Nodes) -> None:
    nodes.subscribe("a", "one", ("news", ""), revision=2)
    nodes.subscribe("a", "one", ("weather", ""), revision=1)
    assert nodes["a"].channels == {"news"}


def test_channels_are_forgotten_with_a_link_and_announced_again_with_the_next(nodes: Nodes) -> None:
    nodes.subscribe("a", "one", ("news", ""))
    revision = nodes["b"].revision
    nodes.cut_off = {"a"}
    nodes.settle()
    assert (nodes["b"].channels, nodes["b"].revision) == (set(), revision + 1)
    nodes.cut_off = set()
    nodes.settle()
    assert nodes["b"].channels == {"news"}


def test_an_unnoticed_restart_is_repaired_on_both_sides(nodes: Nodes) -> None:
    nodes.subscribe("a", "one", ("news", ""))
    nodes.subscribe("b", "two", ("weather", ""))
    nodes.exchanges["b"] = Exchange()
    for _ in range(int(peer_links.ANNOUNCEMENT_EXPIRES_S)):
        nodes.settle(1)
    assert nodes["a"].channels == nodes["b"].channels == {"news"}


def test_all_nodes_become_idle_after_the_last_listener_has_expired(nodes: Nodes) -> None:
    nodes.subscribe("a", "one", ("news", ""))
    nodes.settle(listeners.EXPIRES_S)
    assert nodes["b"].channels == set()
    nodes.settle(peer_links.ANNOUNCEMENT_EXPIRES_S)
    assert all(exchange.is_idle for exchange in nodes.exchanges.values())


def test_the_largest_message_crosses_a_link_beside_the_most_channels(nodes: Nodes) -> None:
    nodes.subscribe("a", "many", *((str(n).rjust(NAME_BYTES_MAX), "") for n in range(listeners.CHANNELS_MAX)))
    nodes.subscribe("b", "one", ("news", ""))
    messages = [note("before"), note("x" * DATA_BYTES_MAX), *[note("")] * 9000]
    nodes.publish("a", *messages)
    assert nodes["b"].listeners.take("one") == messages


@pytest.mark.parametrize("lost", [1, 2, 3])
def test_a_lost_piece_loses_only_its_own_messages(nodes: Nodes, lost: int) -> None:
    nodes.subscribe("b", "one", ("news", ""))
    nodes.is_lost = lambda message: isinstance(message, Piece) and bool(message.parts) and message.number == lost
    long = note("x" * (2 * peer_links.PIECE_BYTES + 100))
    nodes.publish("a", long)
    nodes.settle(peer_links.RECEIPT_WITHIN_S)
    nodes.publish("a", note("after"), long)
    assert nodes["b"].listeners.take("one") == [note("after"), long]


@pytest.mark.parametrize("node", ["a", "b"])
def test_a_full_queue_drops_and_counts_its_oldest_messages(nodes: Nodes, node: str) -> None:
    nodes.subscribe(node, "one", ("news", ""))
    messages = [note(str(number)) for number in range(listeners.QUEUE_MESSAGES_MAX + 5)]
    nodes.publish("a", *messages)
    assert nodes[node].listeners.take("one") == messages[5:]
    assert nodes["a"].dropped == 5


def test_many_stalled_listeners_share_a_bounded_amount_of_memory(nodes: Nodes) -> None:
    names = [str(number) for number in range(100)]
    for name in names:
        nodes.subscribe("a", name, ("news", name))
    data = bytes(1 << 20)
    nodes.publish("a", *(Broadcast("news", name, data) for _ in range(8) for name in names))
    queued = [len(nodes["a"].listeners.take(name)) for name in names]
    assert min(queued) >= 1
    assert (sum(queued) - 1) * len(data) <= listeners.ALL_QUEUES_BYTES


def test_listeners_and_channels_beyond_the_limits_are_sent_to_another_node(nodes: Nodes) -> None:
    for number in range(listeners.LISTENERS_MAX):
        nodes.subscribe("a", str(number), (str(number % listeners.CHANNELS_MAX), ""))
    with pytest.raises(Unavailable, match="listeners already"):
        nodes.subscribe("a", "one more")
    with pytest.raises(Unavailable, match="channels"):
        nodes.subscribe("a", "0", ("one more", ""), revision=1)


@pytest.mark.parametrize("data", [b"", b"\x91\x07", b"\x92\x01\xa1x"])
def test_an_unknown_peer_message_is_ignored(data: bytes) -> None:
    assert decode_from_peer(MAGIC + data) is None
