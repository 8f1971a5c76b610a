"""When concurrent submits share a write, and that each gets its own answers."""

import threading
from contextlib import ExitStack
from itertools import chain, repeat
from types import SimpleNamespace

from quorate.cluster.kafka.writing import shared_writes
from quorate.cluster.kafka.writing.shared_writes import SharedWrites


def after_a_write_among(writers, sent):
    shared = SharedWrites(lambda *write: sent.append(write))
    with ExitStack() as stack:
        for _ in range(writers):
            stack.enter_context(shared.writer())
        shared.send("tasks", [(b"first", b"")], lambda _: None)
        sent.pop()[2]([(0, None)])
    return shared


def test_a_submit_does_not_wait_without_a_crowd():
    sent = []
    after_a_write_among(shared_writes.CROWD_MIN - 1, sent).send("tasks", [(b"a", b"")], print)
    assert [records for _, records, _ in sent] == [[(b"a", b"")]]


def test_a_submit_is_written_although_the_crowd_does_not_return():
    sent = []
    after_a_write_among(5, sent).send("tasks", [(b"a", b"")], print)
    assert len(sent) == 1


def test_a_crowd_shares_one_write_even_if_it_returns_more_slowly_than_the_last_write_took(monkeypatch):
    monkeypatch.setattr(shared_writes, "WAIT_MAX_S", 60.0)
    monkeypatch.setattr(shared_writes, "CROWD_S", 600.0)
    # The write takes a minute, and the crowd returns two minutes after its answer.
    times_s = chain([0.0, 60.0], repeat(180.0))
    monkeypatch.setattr(shared_writes, "time", SimpleNamespace(monotonic=times_s.__next__))
    sent, answers = [], {name: [] for name in (b"a", b"b", b"c")}
    shared = after_a_write_among(3, sent)
    calls = [("tasks", [(name, b"0"), (name, b"1")], own.extend) for name, own in answers.items()]
    threads = [threading.Thread(target=shared.send, args=call) for call in calls]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    [(_, records, on_answers)] = sent
    on_answers([(at, "refused" if record == (b"b", b"1") else None) for at, record in enumerate(records)])
    assert answers == {b"a": [(0, None), (1, None)], b"b": [(0, None), (1, "refused")], b"c": [(0, None), (1, None)]}
