"""A node's HTTP server: the web UI, metrics and health probes on one port."""
