"""The files in a node's data directory.

The *journal* is the Raft log on disk, stored in numbered *segment* files. The two *vote slots* are redundant files with
the term and vote. A *snapshot* is a copy of the ledger.
"""
