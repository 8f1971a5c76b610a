"""Connecting to Kafka: authentication errors, ACL checks and retries."""
