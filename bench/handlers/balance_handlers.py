"""The task of `bench.balance`. Its lane gives each running task a worker process of its own."""

from bench.handlers.work import occupy
from quorate.executor import handler

handler(lane="cpu-long")(occupy)
