"""The code that handler authors use: declarations, the task's context, hooks, and the sources of handlers.

Start with `registry.py`, which defines `@handler`, and `context.py`. `source.py` describes where handlers are loaded
from, and `plugins/` loads them from a watched directory.

`checks/`, `errors.py`, `retries.py` and `testing.py` belong to the same group. They are next to this package because
their import paths are public. Records also store the module names of exceptions, including those that `foreign.py` and
`http_service.py` define, so moving an exception class breaks the retry rules that name it.
"""
