"""Sends dataclasses and pydantic models as plain values, and rebuilds them unchanged.

A *model* is an instance of a dataclass or of a pydantic class. Its class is not sent; an annotation names it.

1. `flattening.py` turns a model into plain values.
2. `rehearsal.py` rebuilds the model in the sender and compares it with the original. Each difference becomes a repair
   (`repairs.py`), which is sent next to the plain values. If no repair helps, the model is refused.
3. `conversion.py` builds the annotated class in the receiver, and applies the repairs.
"""
