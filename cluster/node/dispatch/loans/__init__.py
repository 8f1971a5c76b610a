"""Loans, by which an owner passes waiting tasks to nodes with free workers.

`lender.py` and `borrower.py` are the two sides of the protocol, and keep its state. `lending.py` and `borrowing.py`
connect them to the rest of dispatching.
"""
