"""The Kafka topics: their settings and upgrades, and noticing what Kafka has lost."""
