"""Implements `quorate chaos`: injects faults into a local cluster under load and checks the tasks' external effects."""
