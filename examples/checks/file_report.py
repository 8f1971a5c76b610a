"""Write a report exactly once, and run a print command at most once, using file checks.

If a node dies during a run, Quorate calls the *check* before it runs the task again. A file check looks for the task's
file, in whose name `{key}` stands for the task's ID.

Set $SHOP_FOLDER to a directory that all nodes share.
"""

import os
import subprocess

from quorate import Context, checks, handler

FOLDER = os.environ.get("SHOP_FOLDER", "/srv/shop/reports")

report = checks.file(f"{FOLDER}/report-{{key}}.csv")
printed = checks.file(f"{FOLDER}/printed-{{key}}")


@handler(guarantee="exactly-once", check=report)
def write_report(context: Context, rows: list[list[str]]) -> None:
    with report.open(context) as file:  # the file appears under its final name only when it is complete
        for row in rows:
            file.write((";".join(row) + "\n").encode())


@handler(guarantee="exactly-once", check=printed)
def print_label(context: Context, command: list[str]) -> None:
    """Print a label. A printer cannot be queried, so after a crash an operator must verify whether it printed."""
    with printed.once(context):  # creates a marker file first, and renames it to the task's file afterward
        subprocess.run(command, check=True, timeout=30)
