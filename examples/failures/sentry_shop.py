"""Report every failed run to Sentry, with the handler's traceback. Set $SENTRY_DSN."""

import sentry_sdk

from quorate import Failure, handler, on_failure

sentry_sdk.init(traces_sample_rate=0.0)


@on_failure
def report(failure: Failure) -> None:
    with sentry_sdk.new_scope() as scope:
        scope.set_tag("handler", failure.handler)
        scope.set_context("task", {"key": failure.key, "attempt": failure.attempt})
        scope.capture_exception(failure.error)


@handler
def charge(amount: int) -> None:
    raise ConnectionError(f"the bank does not take {amount}")
