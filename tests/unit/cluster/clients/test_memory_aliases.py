"""The in-memory cluster keeps an alias only as long as a real cluster promises to."""

from quorate import DeadFilter, handler, testing
from quorate.cluster.node.submitting.aliases import DEAD_KEPT_MS, KEPT_MS

KEPT_S, DEAD_KEPT_S = KEPT_MS / 1000, DEAD_KEPT_MS / 1000
MARGIN_S = 600  # the clock also runs by itself


@handler(name="aliased_divides", retry=None)
def divide(by: int) -> float:
    return 1 / by


def test_the_alias_of_a_succeeded_task_lasts_an_hour_from_when_it_was_due():
    client = testing.MemoryClient(at_once=True)
    key = client.options(alias="doc", delay_s=KEPT_S).submit(divide, 1).key
    client.advance(2 * KEPT_S - MARGIN_S)
    assert client.find_alias("doc") == key
    client.advance(2 * MARGIN_S)
    assert client.find_alias("doc") == 0


def test_an_alias_lasts_until_its_task_has_finished():
    client = testing.MemoryClient()
    key = client.options(alias="doc").submit(divide, 1).key
    client.advance(2 * KEPT_S)
    assert client.find_alias("doc") == key
    client.run_all()
    assert client.find_alias("doc") == 0


def test_the_alias_of_a_dead_task_lasts_longer_unless_it_is_discarded():
    client = testing.MemoryClient(at_once=True)
    kept, discarded = (client.options(alias=alias).submit(divide, 0).key for alias in ("kept", "discarded"))
    client.settle_dead("discard", DeadFilter(keys=(discarded,)))
    assert client.find_alias("discarded") == discarded
    client.advance(DEAD_KEPT_S - MARGIN_S)
    assert (client.find_alias("kept"), client.find_alias("discarded")) == (kept, 0)
    client.advance(2 * MARGIN_S)
    assert client.find_alias("kept") == 0


def test_a_retry_takes_the_alias_over_with_a_new_time():
    client = testing.MemoryClient(at_once=True)
    key = client.options(alias="doc").submit(divide, 0).key
    client.advance(2 * KEPT_S)
    retry = client.retry_dead(key, [1])
    client.run_all()
    assert client.find_alias("doc") == retry
    client.advance(KEPT_S + MARGIN_S)
    assert client.find_alias("doc") == 0
