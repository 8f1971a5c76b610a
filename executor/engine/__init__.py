"""The components of the executor's main loop (`owner_thread.py`): its inbox, handler sources and task outcomes."""
