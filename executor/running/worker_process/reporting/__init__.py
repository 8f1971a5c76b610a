"""What a worker reports about its tasks: outcomes, costs, progress and logs."""
