"""A parent that fans out with `unique_scope`. Each attempt of the parent and each run of a part adds a line to a file."""

from __future__ import annotations

from pathlib import Path

from quorate import Client, Context, handler


def append(path: Path, line: object) -> None:
    with path.open("a") as file:
        file.write(f"{line}\n")


@handler
def fan_out_part(folder: str, number: int, context: Context) -> int:
    append(Path(folder) / "parts", context.key)
    return number


@handler(lane="io-long")
def fan_out_whole(folder: str, count: int, context: Context) -> int:
    with Client() as client:
        calls = [(folder, number) for number in range(count)]
        parts = client.submit_many(fan_out_part, calls, unique_scope=f"whole:{context.key}")
        append(Path(folder) / "attempts", list(parts.keys))
        return sum(one.value for one in parts.results(120))
