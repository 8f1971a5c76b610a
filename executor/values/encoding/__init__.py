"""Encodes arguments, results and internal messages as msgpack."""
