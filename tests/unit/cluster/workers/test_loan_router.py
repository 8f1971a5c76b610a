"""An offer reaches as few agents as necessary, and each answer finds the agent that asked."""

from __future__ import annotations

import pytest

from quorate.cluster.node.dispatch.loans.loan_messages import Awaited, Loan, Offers, decode_message, encode_message
from quorate.cluster.node.flow.inbox import FlowInbox, PeerMessage
from quorate.cluster.node.workers.loan_router import LoanRouter
from quorate.cluster.values.log.log_events import Fetched, Reread
from quorate.cluster.values.log.queues import QueueId


class Network:
    def __init__(self):
        self.sent = []

    def send(self, peer, data):
        self.sent.append((peer, data))

    def linked(self):
        return ["owner"]


class Borrower:
    def __init__(self, router, *handlers, task_count=0):
        self.inbox, self.handlers = FlowInbox(), dict.fromkeys(handlers)
        self.is_taking, self.task_count, self.keys = True, task_count, set()
        self.number = router.new_first_number()
        router.add(self.number, self)

    def has_seen(self, keys):
        return bool(self.keys.intersection(keys))

    def offered(self):
        return [queue.handler for item in self.inbox.take(0) for queue, _ in decode_message(item.data).queues]


@pytest.fixture
def own():
    return FlowInbox()


@pytest.fixture
def router(own):
    return LoanRouter("here", Network(), own)


def offer(router, *handlers):
    router.receive("owner", encode_message(Offers([(QueueId(name), 5) for name in handlers])))


def test_an_offer_reaches_the_node_and_the_agent_with_the_fewest_tasks_and_is_passed_on(router, own):
    agents = [Borrower(router, "a", task_count=count) for count in (2, 0, 1)]
    offer(router, "a")
    assert len(own.take(0)) == 1
    for expected in ([[], ["a"], []], [[], [], ["a"]], [["a"], [], []], [[], [], []]):
        assert [agent.offered() for agent in agents] == expected
        router.pass_on(agents[1].number, lambda: {"owner": {QueueId("a"): 5}})


def test_an_offer_is_passed_on_without_the_tasks_that_were_asked_for(router):
    first, second = Borrower(router, "a", "b"), Borrower(router, "a", "b", task_count=1)
    offer(router, "a", "b")
    router.pass_on(first.number, lambda: {"owner": {QueueId("a"): 2, QueueId("b"): 0}})
    [passed] = second.inbox.take(0)
    assert decode_message(passed.data).queues == [(QueueId("a"), 2)]


def test_equally_busy_agents_take_turns(router):
    agents = [Borrower(router, "a") for _ in range(3)]
    for _ in range(6):
        offer(router, "a")
    assert [agent.offered() for agent in agents] == [["a", "a"]] * 3


def test_each_handler_is_offered_to_an_agent_that_has_it_and_takes_tasks(router):
    leaving, first, second, unrelated = (Borrower(router, name) for name in "aabc")
    leaving.is_taking = False
    offer(router, "a", "b")
    assert [agent.offered() for agent in (leaving, first, second, unrelated)] == [[], ["a"], ["b"], []]
    first.is_taking = False
    assert (router.has_worker("a"), router.has_worker("b")) == (False, True)


def test_a_loan_finds_its_agent_or_else_the_node_which_returns_it(router, own):
    other, asker = Borrower(router, "a"), Borrower(router, "a")
    loan = PeerMessage("owner", encode_message(Loan(asker.number + 3, 0)))
    router.receive(*loan)
    assert [inbox.take(0) for inbox in (asker.inbox, other.inbox, own)] == [[loan], [], []]
    router.remove(asker.number)
    router.receive(*loan)
    assert [inbox.take(0) for inbox in (asker.inbox, other.inbox, own)] == [[], [], [loan]]


def test_reread_records_find_their_reader_and_no_other(router, own):
    agent = Borrower(router, "a")
    for_agent, for_node = (Fetched(Reread(number, "t", 0, 0, 1, 9), [], 1) for number in (agent.number + 1, 2**60 - 1))
    router.put(for_agent)
    router.put(for_node)
    assert (agent.inbox.take(0), own.take(0)) == ([for_agent], [for_node])
    router.remove(agent.number)
    router.put(for_agent)
    assert (agent.inbox.take(0), own.take(0)) == ([], [])


def test_a_wait_is_announced_only_to_the_agent_that_has_the_task(router):
    runner, other = Borrower(router, "a"), Borrower(router, "a")
    runner.keys.add(7)
    router.receive("owner", encode_message(Awaited([7])))
    assert (len(runner.inbox.take(0)), other.inbox.take(0)) == (1, [])


def test_a_node_is_its_own_peer_only_while_it_has_agents(router, own):
    assert set(router.linked()) == {"owner"}
    agent = Borrower(router, "a")
    assert set(router.linked()) == {"owner", "here"}
    router.send("here", encode_message(Offers([(QueueId("a"), 1)])))
    router.for_agents.send("here", b"ask")
    assert (agent.offered(), own.take(0)) == (["a"], [PeerMessage("here", b"ask")])
