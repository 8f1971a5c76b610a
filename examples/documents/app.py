"""The HTTP API of the document service."""

from typing import Annotated, Any

import numpy
from fastapi import Body, FastAPI, HTTPException, Path, Query, Request
from fastapi.responses import JSONResponse

from examples.documents import store
from examples.documents.tasks import CHUNK_CHARACTERS, client, embed_text, estimated_tokens, index_document
from quorate import QuorateError

SEARCH_WITHIN_S = 10
MATCHES_MAX = 5

app = FastAPI()
Name = Annotated[str, Path(pattern=r"^[\w.-]{1,64}$")]


@app.exception_handler(QuorateError)
def ask_to_repeat(request: Request, error: QuorateError) -> JSONResponse:
    return JSONResponse({"detail": f"{type(error).__name__}: repeat the request later"}, status_code=503)


@app.put("/{tenant}/documents/{name}", status_code=202)
def upload(tenant: Name, name: Name, text: Annotated[str, Body(embed=True, max_length=1_000_000)]) -> None:
    """Save a document, and index it two seconds after its last edit. The save is committed before the submit."""
    store.save(tenant, name, text)
    edits = client.options(
        tenant=tenant, debounce_key=f"{tenant}/{name}", delay_s=2, max_delay_s=30, when_due="requeue"
    )
    edits.submit(index_document, name)


@app.get("/{tenant}/documents/{name}")
def read(tenant: Name, name: Name) -> dict[str, Any]:
    try:
        return store.document(tenant, name)
    except KeyError:
        raise HTTPException(404, "no such document") from None


@app.get("/{tenant}/search")
def search(tenant: Name, query: Annotated[str, Query(max_length=CHUNK_CHARACTERS)]) -> list[dict[str, Any]]:
    """Return the tenant's most similar chunks. The query is embedded ahead of the chunks that are queued."""
    urgent = client.options(tenant=tenant, cost=estimated_tokens(query), priority="high", expires_s=SEARCH_WITHIN_S)
    _, vector = urgent.submit(embed_text, query).result(SEARCH_WITHIN_S)
    wanted = numpy.frombuffer(vector, "float32")
    matches = [
        {"name": name, "text": text, "score": float(wanted @ numpy.frombuffer(stored, "float32"))}
        for name, text, stored in store.chunks(tenant)
    ]
    return sorted(matches, key=lambda match: -match["score"])[:MATCHES_MAX]
