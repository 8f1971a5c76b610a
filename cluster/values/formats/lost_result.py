"""The placeholder that is stored as the result of a task that is marked as done without a successful run.

A missing result means that the handler returned None. A task whose check or operator has confirmed its effect therefore
needs a record that says otherwise. The interrupted attempt may have stored the real result first, so the placeholder
never replaces another result.
"""

from __future__ import annotations

from quorate.executor.internal_api import encode_lost

# Nodes compare these bytes, so the text must not change.
LOST_RESULT = encode_lost("its effect was confirmed by its check or an operator, but no run has stored a return value")
