"""A job that stops at its first failure: validate JSON files, and cancel the other parts if one file is invalid.

Usage: quorate submit validate_files --args '[["/shared/a.json", "/shared/b.json"], "/shared/verdict"]'.
See examples/jobs/README.md.
"""

import json
from pathlib import Path
from typing import Any

from quorate import CancelState, Client, Context, Retry, RetryLater, handler

client = Client()


@handler
def validate_files(context: Context, paths: list[str], verdict: str) -> list[int]:
    """Submit the parts and the final step. Return the parts' keys, which `cancel_parts` reads."""
    scope = f"validate:{context.key}"
    parts = client.submit_many(validate_file, [(context.key, path) for path in paths], unique_scope=scope)
    client.options(after=parts, run_if="finished", unique_scope=scope).submit(write_verdict, verdict)
    return list(parts.keys)


@handler(lane="io-short")  # not the parts' lane, so it does not wait for their worker slots
def stop_job(key: int, args: list[Any], kwargs: dict[str, Any], error: str) -> None:
    """Submit one `cancel_parts` for the job, however many parts fail. It starts once all parts are submitted."""
    job = args[0]
    client.options(after=job, unique_scope=f"validate:{job}").submit(cancel_parts)


@handler(lane="io-short")
def cancel_parts(context: Context) -> None:
    [keys] = client.group(context.after).values()
    if any(answer.state is CancelState.UNSURE for answer in client.cancel(keys)):
        raise RetryLater(5)


@handler(lane="io-long", retry=Retry(never=(ValueError,)), on_dead=stop_job)
def validate_file(job: int, path: str) -> None:
    json.loads(Path(path).read_bytes())


@handler
def write_verdict(context: Context, verdict: str) -> None:
    is_valid = client.group(context.after).progress().done == len(context.after)
    Path(verdict).write_text("valid" if is_valid else "failed")
