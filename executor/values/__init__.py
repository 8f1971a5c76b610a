"""The value types and formats that all parts of the executor share. Start with `task.py`.

`encoding/` turns arguments and results into bytes, `typed_values/` does so for dataclasses and pydantic models, and
`text/` reads and formats text. `stats.py` defines the reports that an `Executor` returns.
"""
