"""A job with data above the size limit: sort the lines of a text, and then count the distinct ones.

The tasks pass references, and the data is in a folder that all nodes share. To use an object store, replace `put`,
`get` and `delete_data`. Call `submit_text` from your program. See examples/jobs/README.md.
"""

import shutil
from contextlib import suppress
from hashlib import sha256
from itertools import groupby
from pathlib import Path
from uuid import uuid4

from quorate import Client, Context, TaskHandle, handler

client = Client()


def put(folder: str, data: bytes) -> str:
    """Store data under its hash, and return the reference. A repeated call changes nothing."""
    Path(folder).mkdir(parents=True, exist_ok=True)
    partial = Path(folder, f"{uuid4()}.partial")  # readers must not see half of a file
    partial.write_bytes(data)
    return str(partial.replace(Path(folder, sha256(data).hexdigest())))


def get(reference: str) -> bytes:
    return Path(reference).read_bytes()


def submit_text(folder: str, text: bytes) -> TaskHandle[int]:
    """Submit the job, and return the handle of its result. Each job needs its own `folder`, which is then deleted."""
    first = client.options(unique_scope=folder).submit(sort_lines, folder, put(folder, text))
    last = client.options(after=first, unique_scope=folder).submit(count_distinct)
    client.options(after=last, unique_scope=folder).submit(delete_data, folder)
    return last


@handler
def sort_lines(folder: str, reference: str) -> str:
    return put(folder, b"\n".join(sorted(get(reference).splitlines())))


@handler
def count_distinct(context: Context) -> int:
    [reference] = client.group(context.after).values()
    return sum(1 for _ in groupby(get(reference).splitlines()))


@handler
def delete_data(folder: str) -> None:
    with suppress(FileNotFoundError):  # an earlier run has deleted it
        shutil.rmtree(folder)
