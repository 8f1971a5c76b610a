"""The live parts of the page: put together once for all who look, and by nobody when nobody looks."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from contextlib import aclosing

from quorate.cluster.values.configuration.api_roles import Role
from quorate.cluster.web.feeds import Feeds, Part
from quorate.cluster.web.page_access import Visitor
from quorate.cluster.web.snapshots import Json

ANN = Visitor(name="ann", role=Role.READ)


def played(make: Callable[[Visitor], Awaitable[Json]], story: Callable[[Feeds], Awaitable[None]]) -> None:
    async def play() -> None:
        await story(Feeds({"lanes": Part(make=make, every_s=0.01)}))
        await asyncio.sleep(0.02)
        assert asyncio.all_tasks() == {asyncio.current_task()}, "nobody looks, so nothing goes on"

    asyncio.run(play())


def test_many_readers_cost_one_question() -> None:
    asked = []
    may_update = asyncio.Event()

    async def make(visitor: Visitor) -> Json:
        if asked:
            await may_update.wait()
        asked.append(visitor)
        await asyncio.sleep(0)
        return {"number": len(asked)}

    async def story(feeds: Feeds) -> None:
        readers = [feeds.stream(["lanes"], ANN) for _ in range(5)]
        told = await asyncio.gather(*(anext(reader) for reader in readers))
        assert len(set(told)) == 1
        assert json.loads(told[0].partition("data: ")[2])["number"] == len(asked) == 1
        may_update.set()
        assert "data: " in await anext(readers[0])
        for reader in readers:
            await reader.aclose()  # type: ignore[attr-defined]

    played(make, story)


def test_a_part_that_fails_says_so_and_goes_on() -> None:
    errors = [ValueError("a fault of ours")]
    may_recover = asyncio.Event()  # a slow reader skips states, so the error must last until it has been read

    async def make(_visitor: Visitor) -> Json:
        if errors:
            raise errors.pop()
        await may_recover.wait()
        return {"well": True}

    async def story(feeds: Feeds) -> None:
        reader = feeds.stream(["lanes"], ANN)
        assert "could not load this part of the page: ValueError" in await anext(reader)
        may_recover.set()
        assert '"well": true' in await anext(reader)
        feeds.close()
        assert [told async for told in reader][1:] == []

    played(make, story)


def test_a_refresh_during_a_rebuild_causes_another_rebuild() -> None:
    builds = []

    async def make(_visitor: Visitor) -> Json:
        builds.append(None)
        if len(builds) == 1:
            feeds.refresh()  # an action changes the cluster after this build has read it
        return {"build": len(builds)}

    async def read_second_build() -> None:
        async with asyncio.timeout(10), aclosing(feeds.stream(["lanes"], ANN)) as reader:
            while '"build": 2' not in await anext(reader):
                pass

    feeds = Feeds({"lanes": Part(make=make, every_s=3600.0)})
    asyncio.run(read_second_build())
    assert len(builds) == 2


def test_a_part_that_is_named_twice_stops_when_its_reader_leaves() -> None:
    async def make(_visitor: Visitor) -> Json:
        return {}

    async def story(feeds: Feeds) -> None:
        reader = feeds.stream(["lanes", "lanes"], ANN)
        assert "data: " in await anext(reader)
        await reader.aclose()  # type: ignore[attr-defined]

    played(make, story)
