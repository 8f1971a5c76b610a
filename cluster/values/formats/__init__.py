"""The encodings of the records that Quorate stores in Kafka."""
