"""A job whose parts add more parts: compress each file in a tree of folders, and then write a manifest.

Usage: quorate submit compress_tree --args '["/shared/logs"]'. See examples/jobs/README.md.
"""

import gzip
from pathlib import Path
from uuid import uuid4

from quorate import Client, Context, handler

client = Client()


@handler
def compress_tree(context: Context, root: str) -> None:
    job = f"compress:{context.key}"  # all tasks share this scope, because a part's own key changes with a retry
    first = client.options(unique_scope=job).submit(compress_folder, job, root)
    client.options(after=first, unique_scope=job).submit(join_level, job, root)


@handler
def compress_folder(job: str, folder: str) -> list[int]:
    """Compress the logs of one folder, and submit a part for each subfolder. Return the keys of those parts."""
    subfolders = [path for path in Path(folder).iterdir() if path.is_dir() and not path.is_symlink()]
    parts = client.submit_many(compress_folder, [(job, str(path)) for path in subfolders], unique_scope=job)
    for log in Path(folder).glob("*.log"):
        partial = log.with_name(f"{uuid4()}.partial")  # two runs of one task can overlap
        partial.write_bytes(gzip.compress(log.read_bytes()))
        partial.replace(f"{log}.gz")
    return list(parts.keys)


@handler
def join_level(context: Context, job: str, root: str) -> None:
    """Run after one level of the tree. Wait for the next level, or submit the final step if there is none."""
    added = sorted(key for keys in client.group(context.after).values() for key in keys)
    if added:
        client.options(after=added, unique_scope=job).submit(join_level, job, root)
    else:
        client.options(unique_scope=job).submit(write_manifest, root)


@handler
def write_manifest(root: str) -> None:
    names = sorted(str(path.relative_to(root)) for path in Path(root).rglob("*.log.gz"))
    partial = Path(root, f"{uuid4()}.partial")
    partial.write_text("".join(f"{name}\n" for name in names))
    partial.replace(Path(root, "manifest"))
