"""The executor's task queues, by lane and by handler."""
