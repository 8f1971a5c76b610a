"""Kafka as the task store: producers, consumers, offsets and topics."""
