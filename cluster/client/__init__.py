"""The client library. `Client` and `AsyncClient` share the protocol logic in `conversation.py`."""
