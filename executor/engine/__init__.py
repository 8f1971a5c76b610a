"""The main loop, which passes events to the scheduler and carries out its instructions on the runners.

Start with `executor.py`, the API that other threads call, and then read `owner_thread.py`, the loop itself. The other
modules are the loop's components, such as its inbox, the handler sources and the task outcomes.
"""
