"""The Kafka topics: which cluster owns them, their settings and upgrades, and rebuilding a lost ledger from them."""
