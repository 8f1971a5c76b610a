"""The tenant, the priority and the last attempt reach the handler, on a node and in the in-memory cluster."""

from quorate import Retry, RetryLater, handler
from quorate.testing import MemoryClient, run


@handler(name="until_last_attempt", retry=Retry(max_attempts=3, base_s=0.01))
def until_last_attempt(context):
    if context.attempt == 1:
        raise RetryLater(0)  # uses no attempt
    if not context.is_last_attempt:
        raise ConnectionError
    return [context.tenant, context.priority, context.attempt]


@handler(name="describe_last_attempt")
def describe_last_attempt(context):
    return context.is_last_attempt


@handler(name="only_attempt", guarantee="at-most-once")
def only_attempt(context):
    return context.is_last_attempt


def last_attempts(client):
    """Return `is_last_attempt` of an ordinary task, and of tasks that are at-most-once by submit and by handler."""
    once = client.options(guarantee="at-most-once").submit(describe_last_attempt)
    return [task.result(60) for task in (client.submit(describe_last_attempt), once, client.submit(only_attempt))]


def describe(client):
    return client.options(tenant="acme", priority="low").submit(until_last_attempt).result(60)


def test_on_a_node(clusters):
    cluster = clusters.start(1, ("tests.contracts.runs.test_context_on_nodes",))
    client = cluster.client
    assert describe(client) == ["acme", "low", 4]
    assert last_attempts(client) == [False, True, True]


def test_in_memory():
    with MemoryClient(at_once=True) as client:
        assert describe(client) == ["acme", "low", 4]
        assert last_attempts(client) == [False, True, True]


def test_in_a_direct_run():
    assert [run(each).value for each in (describe_last_attempt, only_attempt)] == [False, True]
