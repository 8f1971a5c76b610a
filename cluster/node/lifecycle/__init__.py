"""The lifecycle of a task on its node, from the dispatched record to the completed offset.

Start with the state machine in `task_life.py`. `life_driver.py` performs its I/O. The modules use these terms:

- A *key* is a task's integer ID. A *record* is a Kafka record of the task; each retry is a new record.
- The *ledger* is the state that Raft replicates. A *session* is a node's membership in it, which lasts while the node
  renews its *lease*.
- A *claim* in the ledger gives one session the right to run one numbered *attempt* of a key. A *mark* records that the
  key has finished, with any outcome.
- A *check* is a handler's function that reports whether an earlier attempt took effect. If it cannot tell, the key is
  *in doubt* until an operator decides.
- To *complete* a record lets its offset be committed. To *give it back* lets it be dispatched again.
"""
