"""The code that runs in worker processes, and the fork server that starts them."""
