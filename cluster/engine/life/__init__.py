"""The lifecycle of a task on its node, from the dispatched record to the completed offset."""
