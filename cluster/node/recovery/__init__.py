"""Ties the ledger to its Kafka topics, and recovers after the ledger was lost, restored or rolled back."""
