"""Write a report exactly once, and run a print command at most once, using file checks.

Set $SHOP_FOLDER to a directory that all nodes share.
"""

import os
import subprocess

from quorate import Context, checks, handler

FOLDER = os.environ.get("SHOP_FOLDER", "/srv/shop/reports")

report = checks.file(f"{FOLDER}/report-{{key}}.csv")
printed = checks.file(f"{FOLDER}/printed-{{key}}")


@handler(guarantee="exactly-once", check=report)
def write_report(rows: list[list[str]], context: Context) -> None:
    with report.open(context) as file:  # the file appears under its final name only when it is complete
        for row in rows:
            file.write((";".join(row) + "\n").encode())


@handler(guarantee="exactly-once", check=printed)
def print_label(command: list[str], context: Context) -> None:
    """Print a label. A printer cannot be queried, so after a crash an operator must verify whether it printed."""
    with printed.once(context):
        subprocess.run(command, check=True, timeout=30)
