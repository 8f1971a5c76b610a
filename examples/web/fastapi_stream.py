"""A FastAPI service that streams a task's text to the browser while the task writes it.

Start the nodes with `--handlers examples.web.fastapi_stream`, run
`QUORATE_API=10.0.0.1:7001 uvicorn examples.web.fastapi_stream:app`, and open http://127.0.0.1:8000.

The service keeps nothing: after a lost connection, the browser resumes on any of its processes with the ID of the last
event. A real service must check that the task belongs to the user, because keys are easy to guess.
"""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import FastAPI, Header, Request
from fastapi.responses import HTMLResponse, StreamingResponse

from quorate import AsyncClient, Context, LogKind, handler

WORD_S = 0.05
PAGE = """<!doctype html>
<title>Stories</title>
<form><input name="topic" value="a patient queue" aria-label="Topic"> <button>Write</button></form>
<p id="story"></p>
<script>
  let events;
  document.forms[0].onsubmit = async (submit) => {
    submit.preventDefault();
    const response = await fetch(`stories?${new URLSearchParams(new FormData(submit.target))}`, { method: "POST" });
    const story = document.getElementById("story");
    let run;
    events?.close();
    events = new EventSource(`stories/${(await response.json()).task}`);
    events.onmessage = ({ data }) => {
      const piece = JSON.parse(data);
      if (piece.run !== run) story.textContent = "";  // a retry starts the text again
      run = piece.run;
      story.append(piece.text);
    };
    events.addEventListener("finished", ({ data }) => {
      events.close();
      story.append(`[${data}]`);
    });
  };
</script>
"""


@handler
async def write_story(context: Context, topic: str) -> str:
    story = f"Once upon a time there was {topic}, and it never lost a word."
    for word in story.split():  # stands for the tokens of a language model
        await asyncio.sleep(WORD_S)
        context.emit(f"{word} ")
    return story


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with AsyncClient() as client:
        app.state.tasks = client
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/", response_class=HTMLResponse)
async def page() -> str:
    return PAGE


@app.post("/stories", status_code=202)
async def start_story(topic: str, request: Request) -> dict[str, str]:
    task = await request.app.state.tasks.submit(write_story, topic)
    return {"task": str(task.key)}  # JavaScript would round a large number


@app.get("/stories/{key}")
async def stream_story(key: int, request: Request, last_event_id: Annotated[str, Header()] = "") -> StreamingResponse:
    """Send only the emitted values, because the task's output is not meant for users."""
    tasks: AsyncClient = request.app.state.tasks

    async def events() -> AsyncIterator[str]:
        async for entry in tasks.log(key, follow=True, after=last_event_id):
            if entry.kind is LogKind.VALUE:
                yield f"id: {entry.cursor}\ndata: {json.dumps({'run': entry.run, 'text': entry.value})}\n\n"
        yield f"event: finished\ndata: {(await tasks.status(key)).state.value}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream", headers={"X-Accel-Buffering": "no"})
