"""A Celery application. With $IMITATED it uses the imitation of 0.7.0, and as a program it then submits its calls."""

import json
import os
import time
from datetime import datetime
from importlib import import_module
from pathlib import Path

celery = import_module("quorate.celery" if "IMITATED" in os.environ else "celery")
exceptions = import_module(f"{celery.__name__}.exceptions")
FOLDER = Path(os.environ["IMITATED_FOLDER"])
app = celery.Celery("shop", broker="quorate://", backend=f"file://{FOLDER}")
app.conf.beat_schedule = {"tick": {"task": "note", "schedule": 1.0, "args": ["tick", datetime(2027, 1, 2)]}}


@app.task(name="echo")
def echo(value):
    return value


@app.task(name="add")
def add(a, b):
    return a + b


@app.task(name="note")
def note(name, value=None):
    (FOLDER / f"{name}.note").write_text(repr(value))


@app.task(name="on_error")
def on_error(request, error, traceback):
    note("on_error", (request.task, "ZeroDivisionError" in traceback))


@app.task(name="invert")
def invert(number):
    return 1 / number


@app.task(name="request", bind=True)
def request(self):
    return [self.request.id, self.request.headers["user"]]


@app.task(name="count_up", bind=True)
def count_up(self, number, at):
    if self.request.retries < 2:
        raise self.retry(args=[number + 1], countdown=0)
    return [number, at.isoformat()]


@app.task(name="flaky", autoretry_for=(KeyError,), default_retry_delay=0)
def flaky():
    return {1: "second"}[flaky.request.retries]


@app.task(name="spread", bind=True)
def spread(self, count):
    self.replace(celery.group(add.s(number, number) for number in range(count)))


@app.task(name="stop")
def stop():
    raise exceptions.Ignore


@app.task(name="overrun", soft_time_limit=0.1)
def overrun():
    try:
        time.sleep(600)
    except exceptions.SoftTimeLimitExceeded:
        return "interrupted"


if __name__ == "__main__":
    calls = {
        "tagged": (echo.s({1: datetime(2027, 1, 2), 2: 2**70}) | echo.s()).delay(),
        "delayed": add.apply_async([1, 2], countdown=0.2),
        "chord": celery.chord([add.s(1, 1), add.s(2, 2)], echo.s()).delay(),
        "starmap": add.starmap([(1, 2), (3, 4)]).delay(),
        "request": request.apply_async(headers={"user": 5}),
        "retried": (echo.s(1) | count_up.s(at=datetime(2027, 1, 2)) | echo.s()).delay(),
        "autoretried": flaky.delay(),
        "replaced": (spread.s(3) | echo.s()).delay(),
        "stopped": (stop.s() | note.si("stopped")).delay(),
        "limited": overrun.delay(),
        "failed": invert.apply_async([0], link_error=on_error.s()),
        "expired": echo.apply_async([1], expires=-1),
    }
    app.sync_schedules()
    print(json.dumps({name: result.id for name, result in calls.items()}))
