"""Broadcasts: messages in memory, which reach the current listeners of a channel on any connected node.

    listeners.py   the subscriptions and queues of the listeners that poll this node
    peer_links.py  the channels that other nodes listen to, and the transfer of messages to those nodes
    exchange.py    the core, which combines the two
    relay.py       the shell, which `server/broadcast_service.py` calls

Broadcasts use neither the ledger nor Kafka. Without a listener, there is no thread and no message between nodes.
"""
