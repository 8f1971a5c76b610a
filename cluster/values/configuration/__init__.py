"""Parsers and values for the individual settings of nodes and clients."""
