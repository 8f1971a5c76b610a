"""Local clusters: their node processes, a development broker, and an audit that every task ran."""
