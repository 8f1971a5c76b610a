"""The node's side of remote workers: the gRPC server, and a runner for each worker.

`executor/rpc/workers.proto` defines the protocol.
"""
