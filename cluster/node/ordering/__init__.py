"""Order keys: the table of ordered tasks (`task_order.py`) and its cleanup. `dispatch/ordering.py` applies it."""
