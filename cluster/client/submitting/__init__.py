"""The client's side of a submit: building the tasks, batching and tracing requests, and reporting failures."""
