"""What `solvent.train` and `solvent.evaluate` do around their work."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar

from solvent.errors import ClientError
from solvent.ml.capture.host.user_code import find_users_error
from solvent.ml.progress import breaking_silence
from solvent.ml.submitter.errors import BudgetExceeded, ChainRefused, NoResult, RunBusy
from solvent.ml.turns import taking_turn
from solvent.runtime.errors import SolventError

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")
NOT_REFUSALS = (BudgetExceeded, NoResult, ChainRefused, RunBusy, ClientError)
"""The errors that come from the price or the network, whatever trainer and libraries the script uses."""


def without_traceback(function: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Re-raise Solvent's own errors without their traceback through Solvent and PyTorch.

    Only an error of the user's code stays as their cause.
    """

    @wraps(function)
    def call(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        try:
            return function(*args, **kwargs)
        except (SolventError, KeyboardInterrupt) as error:
            cause = None if isinstance(error, NOT_REFUSALS) else find_users_error(error)
            raise error.with_traceback(None) from cause

    return call


def never_silent(function: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Run a call in its turn, within `breaking_silence`. As decorators, those would pass for the caller in warnings."""

    @wraps(function)
    def call(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        with taking_turn(), breaking_silence():
            return function(*args, **kwargs)

    return call
