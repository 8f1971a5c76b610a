"""The run history: `history_buffer.py` collects finished runs, and `history.py` stores and searches them."""
