"""Orders the test files and hands them to the workers of pytest-xdist, by their recorded costs.

A *busy* file needs a core: with less, its nodes lose their leases and repeat their work. Only some workers therefore run
busy files. The others run files that mostly wait for a timer, and need little CPU time.
"""

from xdist.scheduler import LoadFileScheduling

from tests.costs import entry_of

LONG_S = 10  # shorter files keep their order, so that a folder can share its fixtures
TIMEOUT_SHARE = 0.1  # a file without a record is expected to take this share of its timeout
WAITING_CORES_MAX = 0.4


def sort_longest_first(items, costs):
    """Start with the longest files, so that a parallel run does not end with one busy worker."""
    expected_s = {}
    for item in items:
        entry, timeout = entry_of(item), item.get_closest_marker("timeout")
        seconds = costs[entry]["wall_s"] if entry in costs else TIMEOUT_SHARE * timeout.args[0] if timeout else 0
        is_long = seconds >= LONG_S and not item.get_closest_marker("unit")
        expected_s[entry] = max(expected_s.get(entry, 0), seconds if is_long else 0)
    items.sort(key=lambda item: -expected_s[entry_of(item)])


class CoreScheduling(LoadFileScheduling):
    """Gives busy files only to the first `busy_workers` workers, which take waiting files when no busy one is left."""

    def __init__(self, config, log, costs, busy_workers):
        super().__init__(config, log)
        self._waiting = {file for file, cost in costs.items() if cost["cpu_s"] < WAITING_CORES_MAX * cost["wall_s"]}
        self._busy_workers = busy_workers

    def _assign_work_unit(self, node):
        files = [file for file in self.workqueue if file in self._waiting]
        if node in self.nodes[: self._busy_workers]:
            files = [file for file in self.workqueue if file not in self._waiting] or files
        if files:
            self.workqueue.move_to_end(files[0], last=False)
            super()._assign_work_unit(node)
        else:
            node.shutdown()
