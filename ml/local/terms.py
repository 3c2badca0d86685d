"""The arguments of a local call: its device, and the parts of a `Request` that it cannot honour."""

from __future__ import annotations

from solvent.ml.exact.devices import open_backend
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.inputs.start_state import FRESH
from solvent.ml.submitter.request import Request
from solvent.runtime.pallets import tasks


def read_device(local: object) -> str | None:
    """Return the device that the keyword ``local`` names; None for the network.

    :raises InvalidRequest: if it is neither a Boolean nor text.
    :raises DeviceMissing: if this machine lacks the device.
    """
    if local is False:
        return None
    device = "cpu" if local is True else local
    if not isinstance(device, str):
        raise InvalidRequest(f'`local` is {local!r}; it must be True, False, or a device such as "cuda" or "cuda:1"')
    open_backend(device)
    return device


def validate_local(request: Request) -> None:
    """Raise `InvalidRequest` for a term that changes a task's result, and that a local run would ignore."""
    if request.mode != tasks.EXACT:
        raise InvalidRequest("a local run is always exact: leave `mode` out of the request, or leave `local` out")
    if request.start != FRESH:
        raise InvalidRequest(
            "a local run starts from the model as it is, and runs to the end: leave `start` out of the request, and "
            "load earlier weights into the model"
        )
