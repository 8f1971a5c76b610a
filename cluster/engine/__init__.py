"""The decision logic: pure cores that need no clock, thread or broker. `cluster.node` carries out the decisions."""
