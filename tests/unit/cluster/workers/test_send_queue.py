"""Two `SendQueue` objects as the ends of one connection."""

from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.send_queue import WINDOW_BYTES, SendQueue

LARGE = [protocol.Run([], [bytes([number]) * 400_000], 0.0, 0) for number in range(20)]


def frames_of(queue):
    frames = []
    while queue.has_frame:
        frames.append(queue.take_frame())
    return frames


def windowed():
    queue = SendQueue()
    queue.has_window = True
    return queue


def test_a_renewal_waits_for_little_more_than_the_window():
    host = windowed()
    host.put(LARGE)
    assert sum(map(len, frames_of(host))) < WINDOW_BYTES + 500_000
    host.put([protocol.Settled([1]), protocol.Lease(1)])
    assert list(map(protocol.decode_to_worker, frames_of(host))) == [[protocol.Lease(1)]]


def test_confirmations_let_all_messages_through_in_order():
    host, worker, arrived = windowed(), windowed(), []
    host.put(LARGE)
    while frames := frames_of(host):
        for frame in frames:
            worker.received(frame)
            arrived += protocol.decode_to_worker(frame)
        for frame in frames_of(worker):
            for message in protocol.decode_from_worker(frame):
                host.confirmed(message)
    assert arrived == LARGE


def test_a_peer_of_0_7_gets_everything_and_no_confirmation():
    host = SendQueue()
    host.put(LARGE)
    host.received(bytes(WINDOW_BYTES))
    assert [message for frame in frames_of(host) for message in protocol.decode_to_worker(frame)] == LARGE
