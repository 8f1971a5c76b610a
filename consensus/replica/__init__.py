"""One member of the Raft group: its thread, its calls, its session and its snapshots.

A *call* is a command for the ledger, with a deadline and a callback.
"""
