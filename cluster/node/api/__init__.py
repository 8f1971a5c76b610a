"""The methods that a node offers to applications and operators, by topic. `node_api.py` combines them."""
