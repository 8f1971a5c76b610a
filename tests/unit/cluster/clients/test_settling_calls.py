"""The calls that retry or discard dead tasks take effect whether or not their result is used."""

import asyncio

import pytest

from quorate import DeadFilter, handler, testing


@handler(name="settling_fails")
def fails() -> None:
    raise ValueError


CALLS = pytest.mark.parametrize(
    "call",
    [lambda client, key: client.retry_job([key]), lambda client, key: client.settle_dead("discard", DeadFilter())],
)


@CALLS
def test_a_blocking_call_needs_no_iteration(call):
    client = testing.MemoryClient(at_once=True)
    key = client.submit(fails).key
    call(client, key)
    assert key not in [task.key for page in client.dead(DeadFilter()) for task in page.tasks]


@CALLS
def test_an_asyncio_call_can_be_awaited_and_warns_otherwise(call):
    async def main():
        client = testing.AsyncMemoryClient(at_once=True)
        key = (await client.submit(fails)).key
        with pytest.warns(RuntimeWarning, match="never awaited"):
            call(client, key)
        assert [task.key for page in await call(client, key) for task in page.tasks] == [key]

    asyncio.run(main())
