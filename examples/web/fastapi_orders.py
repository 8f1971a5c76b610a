"""A FastAPI service that submits its slow work as tasks, using one client for the lifetime of the application.

Start the nodes with `--handlers examples.web.fastapi_orders`, and then run
`QUORATE_API=10.0.0.1:7001 uvicorn examples.web.fastapi_orders:app`.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated, Any

from fastapi import Depends, FastAPI, Request

from quorate import AsyncClient, TaskState, handler


@handler
async def send_receipt(order: int, to: str) -> str:
    return f"receipt {order} went to {to}"


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with AsyncClient() as client:
        app.state.tasks = client
        yield


def client_of(request: Request) -> AsyncClient:
    client: AsyncClient = request.app.state.tasks
    return client


app = FastAPI(lifespan=lifespan)
Tasks = Annotated[AsyncClient, Depends(client_of)]


@app.post("/orders/{order}", status_code=202)
async def place_order(order: int, to: str, tasks: Tasks) -> dict[str, int]:
    """Submit the receipt task. The idempotency key ensures that a repeated order gets only one receipt."""
    handle = await tasks.options(unique=f"receipt:{order}").submit(send_receipt, order, to=to)
    return {"task": handle.key}


@app.get("/tasks/{key}")
async def task_status(key: int, tasks: Tasks) -> dict[str, Any]:
    status = await tasks.status(key)
    return {"state": status.state.value, "result": await tasks.result(key) if status.state is TaskState.DONE else None}
