"""The results of the runs that have just succeeded on this node, so that a waiting caller need not wait for Kafka."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Sequence

KEPT_S = 1.0
RESULTS_MAX = 1024
RESULT_BYTES_MAX = 16 << 10


class FreshResults:
    """One thread adds, and any may look up. Ask only for tasks that the ledger has marked as done."""

    def __init__(self, ttl_s: float) -> None:
        self._kept_s = min(KEPT_S, ttl_s)
        self._results: OrderedDict[int, tuple[float, bytes]] = OrderedDict()

    def add(self, keys: Sequence[int], results: Iterable[bytes], now: float) -> None:
        for key, result in zip(keys, results, strict=False):
            if len(result) <= RESULT_BYTES_MAX:
                self._results[key] = now + self._kept_s, result
        while len(self._results) > RESULTS_MAX:
            self._results.popitem(last=False)

    def find(self, keys: Iterable[int], now: float) -> dict[int, bytes]:
        return {key: found[1] for key in keys if (found := self._results.get(key)) and now < found[0]}
