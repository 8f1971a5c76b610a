"""Tells a repeated submit from a different task that has the same idempotency key.

The ledger stores a *fingerprint* with the key: 32 bits for the handler's name, and 32 for the body of an HTTP request.
A part that is 0 is unknown, and matches anything. Fingerprints outlive releases, so their derivation must never change.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from quorate.cluster.node.limits.renames import Rename
from quorate.cluster.values.task import DIGEST_END, SCOPED_VALUE, NewTask, digest_of


class Fingerprint(NamedTuple):
    """The fingerprint of a submit. A handler remains the same one under the names that `renames` connect it to."""

    task: NewTask
    renames: Mapping[str, Rename]

    @property
    def number(self) -> int:
        """The number to store, or 0 if the idempotency key was derived from the handler and so cannot conflict."""
        if self.task.unique.startswith(SCOPED_VALUE):
            return 0
        return digest_of(self.task.handler) * DIGEST_END + self.task.body_digest

    def conflict(self, stored: int, key: int) -> str:
        """Return why the submit does not repeat task `key`, whose fingerprint is `stored`, or "" if it does."""
        task, (handler, body) = self.task, divmod(stored, DIGEST_END)
        if handler and handler not in map(digest_of, self._names()):
            return (
                f"the unique value {task.unique!r:.100} belongs to task {key}, whose handler is not {task.handler!r}: "
                f"give each handler its own values, such as {f'{task.handler}:{task.unique}'!r:.100}"
            )
        if body and task.body_digest not in (0, body):
            return (
                f"the idempotency key {task.unique!r:.100} belongs to task {key}, which has other arguments or "
                "options: repeat the request unchanged, or use a new idempotency key for a new task"
            )
        return ""

    def _names(self) -> set[str]:
        """Return the handler's name, and all its earlier and later names."""
        names = {self.task.handler}
        pairs = [{rename.old, rename.new} for rename in self.renames.values()]
        while added := {name for pair in pairs if pair & names for name in pair} - names:
            names |= added
        return names
