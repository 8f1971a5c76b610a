"""Membership: the nodes' status reports (`node_news.py`), their liveness, the cluster version and the voters."""
