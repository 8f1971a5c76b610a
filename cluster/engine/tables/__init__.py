"""The tables that `cluster` replicates through the ledger, with their commands and helpers."""
