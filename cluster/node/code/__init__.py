"""The handlers of a node: their sources, labels and renames."""
