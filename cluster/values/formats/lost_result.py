"""The results of tasks that are done but have no return value to store.

A missing result means that the handler returned None. A task whose check or operator has confirmed its effect therefore
needs a record that says otherwise, `LOST_RESULT`. The interrupted attempt may have stored the real result first, so
this placeholder never replaces another result.
"""

from __future__ import annotations

from quorate.executor import encode_value
from quorate.executor.internal_api import encode_lost

NONE_RESULT = encode_value(None)
# Nodes compare these bytes, so the text must not change.
LOST_RESULT = encode_lost("its effect was confirmed by its check or an operator, but no run has stored a return value")
