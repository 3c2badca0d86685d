"""Choosing the backend of a call: this machine, or a network."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from solvent.client import Client
from solvent.errors import NodeUnreachable
from solvent.ml.backend.inputs.cache_holds import holding_weights, read_limit
from solvent.ml.backend.inputs.start_state import FRESH
from solvent.ml.submitter.account import Submitter
from solvent.ml.submitter.engine.cache_limit import prune_weights, pruning_on_refusal
from solvent.ml.submitter.engine.early_refusal import require_task_runtime_unless_resumable
from solvent.ml.submitter.engine.publication import require_consent, require_consent_unless_resumable
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.pricing.program_limits import choose_limit
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.run import connect
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs
from solvent.runtime.pallets import tasks
from solvent.text.terminal import print_line

if TYPE_CHECKING:
    from solvent.ml.backend.training import Backend
    from solvent.ml.local.folders import LocalResult

UNPAID = "Nothing was paid"
"""What a call on a network says when it refuses its folder."""


class Destination(NamedTuple):
    """The arguments of `solvent.train` that say who certifies the model, and where. ``budget`` is in nano-SOLV."""

    local: bool | str
    certify: str | os.PathLike[str] | None
    include_data: bool
    account: Submitter | str | None
    budget: int | None
    name: str | None


@contextmanager
def training_locally(device: str, request: Request, **fields: Any) -> Iterator[Backend]:
    """Yield this machine as the backend of the `Call` with these ``fields``."""
    from solvent.ml.backend.call import Call  # these import PyTorch
    from solvent.ml.local.backend import LocalBackend
    from solvent.ml.local.held_results import Workspace, find_held

    validate_local(request)
    limit = ProgramLimit.PRIVATE if request.readers else ProgramLimit.NONE  # a certificate shows the programs' order
    with pruning_afterwards(), limiting_programs(limit):
        held = find_held(fields["model"])
        workspace = held.workspace if held else Workspace()
        call = Call(folder=workspace.make_folder(), **fields)
        yield LocalBackend(call, device, workspace, held, request.checkpoint_interval)


@contextmanager
def training_on_network(
    account: Submitter | str | None, request: Request, budget: int | None, name: str | None, **fields: Any
) -> Iterator[Backend]:
    """Yield the network as the backend of the `Call` with these ``fields``. ``budget`` is in nano-SOLV."""
    from solvent.ml.submitter.train_call.backend import NetworkBackend  # these import PyTorch
    from solvent.ml.submitter.train_call.call import PaidCall, Payer

    with connected(account) as (secret_key, client):
        require_consent_unless_resumable(client, request)
        require_task_runtime_unless_resumable(client)
        payer = Payer(secret_key, client, request, budget, name)
        with pruning_on_refusal(), limiting_programs(choose_limit(client, request)), holding_weights() as folder:
            yield NetworkBackend(PaidCall(payer=payer, folder=folder, **fields))


@contextmanager
def recording_for_network(
    account: Submitter | str | None,
    request: Request,
    budget: int | None,
    name: str | None,
    folder: Path | None,
    include_data: bool,
) -> Iterator[Callable[[LocalResult], None]]:
    """Refuse now what the network would, and yield the function that has it certify what this block records."""
    from solvent.ml.submitter.train_call.call import Payer  # these import PyTorch
    from solvent.ml.submitter.train_call.paid_result import require_certifiable
    from solvent.ml.submitter.train_call.recordings import SAVES_NO_WORK, certify_recording

    if request.mode != tasks.EXACT or request.start != FRESH:
        raise InvalidRequest("a recording is exact, and starts from the model as it is: leave out `mode` and `start`")
    with connected(account) as (secret_key, client):
        require_consent(client, request)
        require_task_runtime_unless_resumable(client)
        if folder is not None:
            require_certifiable(client)
        payer = Payer(secret_key, client, request, budget, name)
        print_line(SAVES_NO_WORK)
        with limiting_programs(choose_limit(client, request)):
            yield lambda result: certify_recording(payer, result.task, result.bundle, folder, include_data)


@contextmanager
def pruning_afterwards() -> Iterator[None]:
    """Prune the cache of weights after a local call. Only the submitter knows what its paid runs need of it."""
    limit = read_limit()
    try:
        yield
    finally:
        with suppress(OSError):
            prune_weights(limit)


@contextmanager
def connected(account: Submitter | str | None) -> Iterator[tuple[bytes, Client]]:
    """Yield the payer's secret key and a client. Raises `NodeUnreachable` or `InvalidRequest`."""
    if isinstance(account, Submitter):  # its client is the user's, and stays open
        yield account.seed, account.client
        return
    try:
        secret_key, client = connect(account, None)
    except NodeUnreachable as error:
        raise type(error)(f"{error}. With local=True, this machine does the work, and needs no node") from None
    with client:
        yield secret_key, client


def read_device(local: object) -> str | None:
    """Return the device that the keyword ``local`` names; None for the network.

    :raises InvalidRequest: if it is neither a Boolean nor text.
    :raises DeviceMissing: if this machine lacks the device.
    """
    from solvent.ml.exact.devices import open_backend  # it needs NumPy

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
