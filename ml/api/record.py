"""`solvent.record`: certify your own training loop while it runs.

This module checks the arguments. `solvent.ml.loops.recording` shows what happens then.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from solvent.ml.errors import InvalidRequest
from solvent.ml.torch_version import warn_if_torch_is_untested

ONE_OPTIMIZER = (
    "solvent.record takes one model and one optimizer: make several models layers of one nn.ModuleDict, and give the "
    "optimizer a parameter group for each. For several optimizers, as in a GAN, write a task file with its own step "
    "(docs/reference/models.md#custom-training-steps)"
)
ONLY_CPU = '{} is on {}, but solvent.record runs a loop on the CPU only: set the script\'s device to "cpu"'
NO_OPTIMIZER = (
    "solvent.record needs the optimizer whose step() the loop calls, but got {}. If the loop changes the weights by "
    "hand, replace that by torch.optim.SGD"
)


@contextmanager
def record(
    model: Any, optimizer: Any, *, certify: str | os.PathLike[str], include_data: bool = False
) -> Iterator[object]:
    """Certify the training loop in a ``with`` block while it runs, on this machine's CPU.

    The loop runs in PyTorch. Solvent repeats each update with its exact kernels, compares the two, and gives the model
    and the optimizer the exact result. So the loop evaluates, stops and saves on the certified weights. The folder is
    written when the block ends, for the update whose weights the model then has, such as the best one.

    Dropout and other draws within the model get other random numbers than PyTorch's own, which follow from the seed of
    ``torch.manual_seed``. Autocast, ``GradScaler``, ``torch.compile`` and gradient checkpointing are switched off,
    and Muon computes in float32.

    If the loop raises an error or is interrupted, its updates are certified in a folder beside ``certify``.
    If it saves the model's and the optimizer's ``state_dict()``, a later run that loads both on this machine
    continues the same certificate.

    :param model: a ``torch.nn.Module`` in float32 on the CPU. It must hold every network that the loss passes through.
    :param optimizer: the optimizer whose ``step()`` the loop calls.
    :param certify: a folder for the weights that the model ends with, a model card and a certificate
        (docs/guides/certificates.md). Solvent checks that the folder is usable before the first update.
    :param include_data: also publish the first weights, all data that the loss has read, the step programs and the
        learning rates, so that anybody can replay the training.
    :raises SolventError: for an unusable argument, or at the first update in which the loop does something else than
        the certified training. It names the cause and your line. The updates before it are certified in a folder
        beside ``certify``, which is not written.
    """
    warn_if_torch_is_untested()
    # These import PyTorch, which must come after the check of its version.
    from solvent.ml.backend.folders.consent import validate_consent
    from solvent.ml.capture.frontends.accelerated import is_prepared_optimizer, validate_one_process
    from solvent.ml.capture.user_step.wrappers import unwrap
    from solvent.ml.live.interface import LiveSetup
    from solvent.ml.loops.patches import is_recording
    from solvent.ml.loops.recording import Recording

    validate_consent(include_data)
    if not isinstance(certify, str | os.PathLike) or certify == "":
        raise InvalidRequest(f"`certify` is {certify!r}; it must be the path of a folder")
    if is_recording() or isinstance(model, list | tuple | dict) or isinstance(optimizer, list | tuple | dict):
        raise InvalidRequest(ONE_OPTIMIZER)
    validate_one_process(optimizer)
    while is_prepared_optimizer(optimizer):
        optimizer = optimizer.optimizer
    model = unwrap(model)
    _validate_objects(model, optimizer)

    setup = LiveSetup(model, optimizer, certify=Path(certify), include_data=include_data, may_show_rows=True)
    recording = Recording(setup)
    with recording.running():
        yield recording


def _validate_objects(model: Any, optimizer: Any) -> None:
    """Raise `InvalidRequest` unless the optimizer trains this model, in float32 on the CPU."""
    import torch

    if not isinstance(model, torch.nn.Module):
        raise InvalidRequest(f"solvent.record takes (model, optimizer); it got a {type(model).__name__} as the model")
    if not isinstance(optimizer, torch.optim.Optimizer):
        raise InvalidRequest(NO_OPTIMIZER.format("None" if optimizer is None else f"a {type(optimizer).__name__}"))
    if any(isinstance(module, torch.jit.ScriptModule) for module in model.modules()):
        raise InvalidRequest("solvent.record cannot see what TorchScript computes: pass the model as it was before")
    for name, tensor in (*model.named_parameters(), *model.named_buffers()):
        if torch.nn.parameter.is_lazy(tensor):
            raise InvalidRequest(f"{name} has no shape yet: run one batch through the model before solvent.record")
        if not tensor.is_cpu:
            raise InvalidRequest(ONLY_CPU.format(name, tensor.device))
        if tensor.layout != torch.strided:
            raise InvalidRequest(f"{name} is sparse, which solvent.record does not support: call to_dense() on it")
        if tensor.is_floating_point() and tensor.dtype != torch.float32:
            raise InvalidRequest(f"{name} is {tensor.dtype}, but a certified loop needs float32: call model.float()")
    own = set(map(id, model.parameters()))
    for group in optimizer.param_groups:
        for parameter in group["params"]:
            if id(parameter) not in own:
                raise InvalidRequest(
                    f"the optimizer has a parameter of shape {list(parameter.shape)} that is not the model's. Pass a "
                    "module that holds all trained networks, such as nn.ModuleList([encoder, decoder])"
                )
