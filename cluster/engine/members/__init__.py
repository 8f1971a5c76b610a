"""Cluster membership: node status reports, health, partition assignment and the choice of voters."""
