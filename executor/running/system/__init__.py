"""Access to the operating system: resource limits, usage, system calls and addresses."""
