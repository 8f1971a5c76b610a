"""The compact maps, rows and sets in which the ledger's tables store their data."""
