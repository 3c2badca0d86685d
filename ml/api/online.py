"""`solvent.train` for TRL's online trainers, which always train on this machine. A network may certify the result."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from solvent.connection.interception import TrainArguments, get_stand_in
from solvent.ml.api.backends import (
    UNPAID,
    Destination,
    pruning_afterwards,
    read_device,
    recording_for_network,
    validate_local,
)
from solvent.ml.backend.folders.certified_folder import CertifiedFolder
from solvent.ml.errors import InvalidRequest
from solvent.ml.training.differences import Kind
from solvent.ml.training.program_limit import ProgramLimit, limiting_programs


def train_online_trainer(
    arguments: TrainArguments, metrics: Any, accepted: Collection[Kind], destination: Destination
) -> Any:
    """Do what `solvent.train` does with a ``GRPOTrainer`` or an ``RLOOTrainer``."""
    from solvent.ml.online.call import train_online  # these import Transformers
    from solvent.ml.online.loop import Options

    trainer, request = arguments.loop.trainer, arguments.request
    settings = {name: value for name, value in {**arguments.settings, "metrics": metrics}.items() if value is not None}
    is_reader = get_stand_in() is not None
    options = Options(arguments.loop.keywords, accepted, settings.pop("compare", True), is_reader)
    if settings:
        raise InvalidRequest(f"`{min(settings)}` is not supported for a trainer that samples its batches: remove it")
    if is_reader:
        return train_online(trainer, options, CertifiedFolder(), request.seed)

    device = read_device(destination.local)
    if device not in (None, "cpu"):
        raise InvalidRequest(f"`local` is {device!r}, but completions are sampled only on the CPU: give local=True")
    certified = CertifiedFolder.of(destination.certify, trainer, destination.include_data, "" if device else UNPAID)
    if device is None:
        terms = destination.account, request, destination.budget, destination.name
        with recording_for_network(*terms, certified.path, certified.include_data) as submit:
            return train_online(trainer, options, certified, request.seed, submit)
    validate_local(request)
    with pruning_afterwards(), limiting_programs(ProgramLimit.PRIVATE if request.readers else ProgramLimit.NONE):
        return train_online(trainer, options, certified, request.seed)
