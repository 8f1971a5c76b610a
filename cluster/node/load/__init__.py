"""The load of a cluster: backlog counts, and the number and duration of each node's runs."""
