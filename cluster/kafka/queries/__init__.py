"""One-off reads of topics and offsets."""
