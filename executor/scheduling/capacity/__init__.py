"""Pure capacity rules: admission, the reserve for short tasks, backpressure, adaptive limits and machine load."""
