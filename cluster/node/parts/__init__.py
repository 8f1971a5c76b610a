"""Constructs and connects the parts of a node, each of which is explained in its own module.

The groups are built in this order, and each uses those before it:

    local_parts.py       the ledger, the executor, and the other parts that need no Kafka
    kafka_parts.py       the producers, and the watch over the topics
    running_parts.py     the parts that read and run tasks
    api_parts.py         the parts that answer API requests

`parts.py` adds the parts that do periodic work, and starts and stops all that need Kafka.
"""
