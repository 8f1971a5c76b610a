"""Order keys (`task_order.py`), debouncing (`bursts.py`) and their cleanup. `dispatch/ordering.py` applies both."""
