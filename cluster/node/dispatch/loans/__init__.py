"""Loans, by which an owner passes waiting tasks to nodes with free workers.

loan_messages.py    the messages of the protocol
outgoing_loans.py   the owner's state: its offers, and the tasks that it has lent
offered_batches.py  the counts that the owner offers for batch handlers
incoming_loans.py   the borrower's state: the offers that it has received, its requests, and its loans
lender.py           answers a request with tasks from the index
borrower.py         asks for tasks, and starts those that arrive
"""
