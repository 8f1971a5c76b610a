"""The handlers that index a document. Each is idempotent, because a task runs again if its node dies."""

import textwrap
from typing import Any

from examples.documents import store
from examples.documents.model import Model
from quorate import Batch, Call, Client, Context, Limit, handler, new_task

CHUNK_CHARACTERS = 600
TOKENS = Limit("embedding-tokens", rate=100_000, per="minute", scope="tenant", weighted=True)

client = Client()  # in a handler, the cluster that runs it; in the web application, $QUORATE_API
model: Model


def load_model() -> None:
    global model
    model = Model()


def estimated_tokens(text: str) -> int:
    return len(text) // 4 + 1


@handler(batch=Batch(size=32, wait_s=0.05), concurrency=1, setup=load_model, limits=[TOKENS])
def embed_text(calls: list[Call]) -> list[tuple[str, bytes]]:
    texts = [call.args[0] for call in calls]
    for call, text in zip(calls, texts, strict=True):
        call.context.correct_cost(model.count_tokens(text))
    return list(zip(texts, model.embed(texts), strict=True))


@handler
def record_failure(context: Context, key: int, args: list[Any], kwargs: dict[str, Any], error: str) -> None:
    store.set_error(context.tenant, args[0], error)


@handler(on_dead=record_failure)
def index_document(context: Context, name: str) -> None:
    """Submit the embedding of each chunk, and the task that publishes them. No worker waits for them."""
    tenant, scope = context.tenant, f"index:{context.key}"  # with this scope, a second run repeats no submit
    document = store.document(tenant, name)
    chunks = textwrap.wrap(document["text"], CHUNK_CHARACTERS)
    parts = client.submit_tasks(
        [new_task(embed_text, [one], tenant=tenant, cost=estimated_tokens(one), unique_scope=scope) for one in chunks]
    )
    if errors := [part.error for part in parts if part.error]:
        raise RuntimeError(f"{len(errors)} chunks were not accepted: {errors[0]}")
    afterward = client.options(after=[part.key for part in parts], tenant=tenant, unique_scope=scope)
    afterward.submit(publish_document, name, document["version"])


@handler(on_dead=record_failure)  # it is also dead if one of its chunks is
def publish_document(context: Context, name: str, version: int) -> None:
    store.replace_chunks(context.tenant, name, version, client.group(context.after).values())
