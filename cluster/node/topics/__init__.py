"""Which cluster owns the topics, and rebuilding a lost ledger from them."""
