"""Implements `quorate chaos`: injects faults into a local cluster under load and checks the tasks' external effects.

A *chaos run* is one such test, on a temporary cluster. Each task leaves evidence that it ran, its *effect*: a line in a
file, or a transfer between two test accounts. The run's `History` records the submits, the faults and the effects.
"""
