"""Interrupts of threads leave the interpreter as they found it."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import sys, threading, time
from quorate import handler, testing

@handler(timeout_s=0.01)
def slow():
    while True:
        time.sleep(0.01)

def run():
    client = testing.MemoryClient()
    client.submit(slow)
    print(client.run_all().dead)

thread = threading.Thread(target=run)
thread.start()
thread.join()
sys.settrace(lambda *_: None)
(lambda: print("traced"))()
"""


def test_a_debugger_or_coverage_tool_still_works_after_a_timeout_in_a_thread() -> None:
    ended = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=True)
    assert ended.stdout == "1\ntraced\n"
