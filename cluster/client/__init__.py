"""The client library. `Client` and `AsyncClient` share the protocol logic in `conversation.py`.

A client has two parts. The *conversation* describes each call as *steps*: a generator that yields requests and pauses,
receives the responses, and returns the call's result. The *transport* does the I/O.
"""
