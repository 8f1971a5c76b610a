"""Failed runs: the record of a task's next attempt, and the log of failures. `executor/retries.py` has the policy."""
