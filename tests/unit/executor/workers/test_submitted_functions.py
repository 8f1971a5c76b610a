"""Functions of a script that was started, found by many threads of a worker."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from quorate.executor.running.worker_process.submitted_functions import SubmittedFunctions


def test_no_thread_meets_a_script_that_another_one_is_still_executing(tmp_path: Path) -> None:
    script = tmp_path / "program.py"
    script.write_text("import time\ntime.sleep(0.2)\ndef last(): return 1\n")
    functions = SubmittedFunctions()
    functions.announce("__main__:last", "__main__", str(script))
    with ThreadPoolExecutor(8) as threads:
        found = list(threads.map(lambda _: functions.find("__main__:last"), range(8)))
    assert len({each and each.function for each in found}) == 1
