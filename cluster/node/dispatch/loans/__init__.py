"""Loans, by which an owner passes waiting tasks to nodes with free workers. Start with `lender.py`."""
