"""The transactional outbox: submit tasks atomically with your own database changes.

In Django, add `"quorate.outbox"` to `INSTALLED_APPS`. See docs/use/outbox.md.
"""

from quorate.cluster.outbox.outbox import Outbox, OutboxSubmitter
from quorate.cluster.outbox.outbox_table import OutboxRow
from quorate.cluster.outbox.relay import Relay

__all__ = ["Outbox", "OutboxRow", "OutboxSubmitter", "Relay"]
