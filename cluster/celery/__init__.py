"""Runs applications that were written for Celery: tasks become handlers, and `beat_schedule` becomes cluster schedules.

Applications import it as `quorate.celery`; Celery itself is never imported. An unsupported feature either raises
`Refused` or produces one `CeleryDifference` warning, and the message names the alternative.
"""
