"""A distributed lock service whose worker processes form their own Raft group, without Kafka or a database.

Run it with `LOCKS=/var/lib/locks uvicorn --workers 3 examples.web.fastapi_locks:app`.

A lock ends when it is released, or a few seconds after the worker that granted it dies. A slow holder may not notice
that its lock has ended, so each holder receives a fencing token (`number`) that is higher than the previous one. The
holder sends the token to the protected resource, which rejects any token lower than the highest it has seen.

`KeyService` is Quorate's Raft-replicated ledger of *keys*, which are integer IDs. Each lock name is bound to one key,
and holding the lock means holding the exclusive claim on that key.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from fastapi import FastAPI, HTTPException

from quorate import KeyService
from quorate.consensus import TAKEN, DataDirectoryError

MEMBERS = os.environ.get("LOCKS_MEMBERS", "127.0.0.1:7400,127.0.0.1:7401,127.0.0.1:7402").split(",")
FOREVER_MS = 1 << 61


def join_group() -> KeyService:
    """Start the key service as the first member whose data directory no other worker process has locked."""
    for member in MEMBERS:
        service = KeyService(member, MEMBERS, Path(os.environ["LOCKS"]) / member.replace(":", "-"), lease_s=3.0)
        try:
            service.start()
        except DataDirectoryError:  # in use
            continue
        return service
    raise RuntimeError(f"more worker processes than members: start {len(MEMBERS)}")


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    app.state.keys = service = join_group()
    yield
    service.stop()


app = FastAPI(lifespan=lifespan)


@app.post("/locks/{name}")
async def lock(name: str) -> dict[str, Any]:
    ledger: KeyService = app.state.keys
    # The first request for a name binds it to a new key. Later requests get that key back, and leave theirs unused.
    [new_key] = await ledger.areserve(1)
    key = (await ledger.abind(name, new_key, FOREVER_MS)).key
    [answer] = await ledger.aclaim([(key, 0)])  # 0: this is not a retry of a failed attempt
    if answer.kind not in TAKEN:  # TAKEN lists the answers that grant the claim to this caller
        raise HTTPException(409, f"{name} is held by another")
    return {"key": key, "number": answer.attempt, "worker": os.getpid()}


@app.delete("/locks/{key}/{number}")
async def unlock(key: int, number: int) -> dict[str, bool]:
    """Release a lock. Only the worker process that granted the lock can release it."""
    [was_held] = await app.state.keys.arelease([(key, number)])
    return {"was_held": was_held}
