"""`solvent.train`: train a model in one call, which a seeded script can repeat without paying twice.

This module checks the arguments and chooses the backend. `solvent.ml.train.stages` shows what happens then.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import wraps
from typing import TYPE_CHECKING, Any, TypedDict, Unpack

from solvent.connection.interception import TrainArguments, get_stand_in
from solvent.ml.api.backends import UNPAID, Destination, read_device, training_locally, training_on_network
from solvent.ml.api.decorators import NOT_REFUSALS, Arguments, Result, never_silent, without_traceback
from solvent.ml.backend.acceptance import read_accept
from solvent.ml.submitter.account import Submitter
from solvent.ml.submitter.engine.publication import with_consent
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request, parse_solv
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.ml.training.differences import Kind

if TYPE_CHECKING:
    import torch

    from solvent.ml.capture.frontends.trainers.loop import LibraryLoop
    from solvent.ml.train.plain_adapter import Metrics


ONE_MODEL = (
    "solvent.train takes one model and one optimizer: make the models layers of one nn.Module whose forward() calls "
    "them, and give the optimizer a parameter group for each. For several optimizers, as in a GAN, write a task file "
    "with its own step (docs/reference/models.md#custom-training-steps)"
)


class Variables(TypedDict, total=False):
    """Further keywords of `train`. A task file has most of them too, in upper case."""

    target: str
    clip_norm: float
    learning_rates: Any
    schedule_interval: str
    compare: bool
    preprocess: Callable[[torch.Tensor], torch.Tensor]
    initial: Mapping[str, Any]
    features: int | str
    mapped: bool
    quick_gelu: bool
    matmul: str
    reinitialize: bool


def _supporting_libraries(function: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Make `train` take ``(trainer, model=module)`` as Lightning's ``fit`` does, and name libraries in its refusals.

    A refusal names the library's trainer, and the libraries whose versions are untested.
    """

    @wraps(function)
    def call(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Result:
        warn_if_torch_is_untested()
        from solvent.ml.capture.frontends.library_versions import naming_untested_versions, warn_of_untested_versions
        from solvent.ml.capture.frontends.trainers.libraries.unsupported_trainers import naming_trainer

        warn_of_untested_versions()
        positional: list[Any] = list(args)
        is_lightning_trainer = len(positional) == 1 and hasattr(positional[0], "fit_loop")
        if is_lightning_trainer and "model" in kwargs:  # Python would bind the trainer to `model` too
            positional.append(kwargs.pop("model"))
        if len(positional) > 4 and all(hasattr(argument, "forward") for argument in positional[:2]):
            raise InvalidRequest(ONE_MODEL)  # (model, model, loss, ...), for which Python would only count arguments
        trainer = positional[0] if positional else kwargs.get("model")
        with naming_untested_versions(*NOT_REFUSALS), naming_trainer(trainer, *NOT_REFUSALS):
            return function(*positional, **kwargs)

    return call


@without_traceback
@never_silent
@_supporting_libraries
def train(  # noqa: PLR0913 - a training loop has so many parts
    model: Any,
    loss: Any = None,
    optimizer: Any = None,
    data: Any = None,
    *,
    steps: int | None = None,
    epochs: float | None = None,
    batch_size: int | None = None,
    scheduler: torch.optim.lr_scheduler.LRScheduler | None = None,
    validation: Any = None,
    metrics: Mapping[str, Callable[..., Any]] | None = None,
    budget: float | str | None = None,
    name: str | None = None,
    account: Submitter | str | None = None,
    request: Request = DEFAULT_REQUEST,
    advance: bool = False,
    certify: str | os.PathLike[str] | None = None,
    include_data: bool = False,
    local: bool | str = False,
    public: bool = False,
    accept: str | Iterable[str] = (),
    **variables: Unpack[Variables],
) -> Any:
    """Train ``model`` on the network or locally, load the trained weights into it, and return it.

    The price is shown first. If the call is interrupted, the task continues, and the same call resumes it, also after a
    restart, or asks if it cannot tell that its first weights differ only by chance.
    A training that has finished is loaded at no cost, if the call starts from the same weights; give another
    ``name`` to train again.

    Solvent does not see a loop that you wrote. It builds its own training step, and compares only that step with
    PyTorch. It prints which field of the data goes to which argument, the batches, and the number of updates. Check
    that these match your loop. To keep your loop, use `solvent.record`.

    In exact mode, the same seed and inputs give the same weights. A call with another seed normally starts a new
    training, instead of resuming or loading the earlier one. The seed is the ``request``'s, else the trainer's, else
    that of ``torch.manual_seed`` (docs/reference/models.md#seeds). If a training with this ``name`` was
    interrupted, its seed replaces the trainer's or PyTorch's, with a warning.

    ``train(trainer, budget=...)`` replaces ``trainer.train()`` of Transformers, TRL or Sentence Transformers, and has
    the same return value. ``train(trainer, module, loader, budget=...)`` replaces Lightning's ``fit``. A Lightning
    module can also train without a trainer, as in ``train(module, loader, epochs=3, budget=...)``.

    A call that replaces ``trainer.train()`` or ``fit`` always behaves as if ``advance`` (below) were true. It takes
    the library's own keywords too, such as ``resume_from_checkpoint``, ``datamodule`` and ``ckpt_path``. By default it
    runs one task. In some cases, such as early stopping or a callback of your own, a task ends at each evaluation or
    checkpoint (docs/reference/trainers.md#parts-and-tasks).

    TRL's ``GRPOTrainer`` and ``RLOOTrainer`` always sample and train on this machine's CPU. Without ``local``, a
    network then repeats the updates and certifies them, which saves no work (docs/guides/reinforcement-learning.md).

    :param loss: None if the model returns its own, as Hugging Face models do.
    :param data: arrays, tensors, a data frame, a ``Dataset`` or ``DataLoader``, a path, or a pair (train, test).
    :param steps: optimizer steps; 1000 unless ``epochs`` is given.
    :param batch_size: by default the loader's, or 64.
    :param scheduler: from ``torch.optim.lr_scheduler``; ``schedule_interval`` is ``"step"`` or ``"epoch"``.
    :param validation: held-out samples that score the model, in any form that ``data`` may have.
    :param metrics: functions of (outputs, targets) by name, evaluated on the held-out samples at the end.
    :param budget: the most that the whole call may take from the account, in SOLV: tasks, transaction fees and holders'
        pay. Without it, you are asked to confirm the price and a budget with a reserve.
    :param name: the task's name, which is public on chain. Sometimes Solvent cannot tell whether an earlier task is the
        same training as this call. If you know that they are the same, pass that task's id (``0x...``) as ``name``.
    :param account: a `Submitter`, or the secret of the paying account or of its proxy; optional on a development
        chain. The node is at ``SOLVENT_URL``, or on this machine.
    :param request: the task's terms, such as its mode and how much of it is audited. See
        `solvent.ml.submitter.Request`.
    :param advance: for a call inside your own loop. The training starts from the current state of the optimizer and the
        scheduler, and updates both. So repeating the call trains further. If you run the script again, it does not pay
        again for the calls that it has already made.
    :param certify: a folder for the weights that the model ends with, the trainer's tokenizer, a model card and a
        certificate (docs/guides/certificates.md). Solvent checks that the folder is usable before anything is paid.
    :param include_data: also publish the training rows and the first weights in the ``certify`` folder, so that anybody
        can replay the training. If it continues earlier trainings, their inputs are published too. The folder
        leaves out the inputs of private tasks, and any weights that are in a base model on the Hugging Face Hub.
    :param local: True trains in this process, on all its cores. A device name such as ``"cuda:1"`` trains on that GPU.
        A local run needs no node, and ignores ``budget``, ``name``, ``account`` and the terms in ``request`` that
        concern workers and prices. The same program, data, first weights and seed give the same bits on every
        supported machine. A killed run resumes (docs/guides/local.md).
    :param public: lets everybody read the data and the model. A new task needs this or the ``request``'s ``readers``,
        except on a development chain at a loopback address.
    :param accept: the name of a known difference from your own training that you allow, such as ``"padding"``, or a
        list of names (docs/reference/models.md#known-differences). Adding one never pays for a training again.
    :param variables: ``target``, ``clip_norm``, ``learning_rates``, ``preprocess``, ``initial`` and ``quick_gelu``, as
        in a task file (docs/reference/models.md); ``matmul="int8"`` for cheaper linear layers (docs/guides/int8.md);
        ``features`` and ``mapped`` (docs/guides/private-data.md). ``reinitialize=True`` draws the model's fresh weights
        from the seed, so that they are the same on every CPU and need no upload. Otherwise the model trains as it is.
    :raises BudgetExceeded: if the price exceeds ``budget``, or you decline it.
    :raises KnownDifference: if the training would differ from your script in a way that ``accept`` does not name.
    :raises NoResult: if the task ends without a model, or the ``certify`` folder cannot be written afterwards.
    :raises SolventError: for an unsupported model, unreadable data or an unreachable node; nothing was paid.
    """
    limit = None if budget is None else parse_solv(budget, "budget")
    request = with_consent(request, public)
    accepted = read_accept(accept, certifies=certify is not None)
    objects = (model, loss, optimizer, data)
    loop, settings = _read_arguments(objects, validation, steps, epochs, batch_size, scheduler, variables)
    arguments = TrainArguments(objects, loop, settings, request, advance)
    return _dispatch(arguments, metrics, accepted, Destination(local, certify, include_data, account, limit, name))


def _dispatch(
    arguments: TrainArguments, metrics: Metrics | None, accepted: frozenset[Kind], destination: Destination
) -> Any:
    """Hand a call to the code for its kind of training, or to the reader that has intercepted it."""
    # The imports in this file's functions need PyTorch, which must come after the check of its version.
    from solvent.ml.capture.frontends.trainers.libraries.unsupported_trainers import find_online_class

    if find_online_class(arguments.objects[0]):
        from solvent.ml.api.online import train_online_trainer

        return train_online_trainer(arguments, metrics, accepted, destination)
    if stand_in := get_stand_in():
        return stand_in.train(arguments)
    return _train_on_backend(arguments, metrics, accepted, destination)


def _train_on_backend(
    arguments: TrainArguments, metrics: Metrics | None, accepted: frozenset[Kind], destination: Destination
) -> Any:
    """Open the local or the network's backend, and run the stages on it."""
    from solvent.ml.backend.folders.certified_folder import CertifiedFolder
    from solvent.ml.capture.frontends.processes import explaining_processes
    from solvent.ml.capture.user_step.four_bit_layers import exposing_scales
    from solvent.ml.train.stages import build_adapter, run_stages

    model, _, _, data = arguments.objects
    loop, request = arguments.loop, arguments.request
    library_trainer = None if loop is None else model
    unpaid = UNPAID if destination.local is False else ""
    certified = CertifiedFolder.of(destination.certify, library_trainer, destination.include_data, unpaid)

    trained_model = model if loop is None else loop.model
    call = {
        "model": trained_model,
        "advances": arguments.advance or loop is not None,
        "is_trainer": loop is not None,
        "own_seed": None if loop is None else loop.own_seed,
        "requested_seed": request.seed,
        "requested_start": request.start,
        "is_private": bool(request.readers),
        "certified": certified,
        "accepted": accepted,
    }
    batch_size = arguments.settings["batch_size"]
    with exposing_scales(trained_model), explaining_processes(model, data, batch_size, is_plain=loop is None):
        if device := read_device(destination.local):
            opening = training_locally(device, request, **call)
        else:
            opening = training_on_network(destination.account, request, destination.budget, destination.name, **call)
        with opening as backend:
            return run_stages(build_adapter(backend, arguments, metrics))


def _read_arguments(
    objects: tuple[Any, Any, Any, Any],
    validation: Any,
    steps: int | None,
    epochs: float | None,
    batch_size: int | None,
    scheduler: Any,
    variables: Mapping[str, Any],
) -> tuple[LibraryLoop | None, dict[str, Any]]:
    """Return the loop of a library's trainer, if the call has one, and the settings. Raises `InvalidRequest`."""
    from solvent.ml.capture.frontends.accelerated import unwrap_prepared, validate_one_process
    from solvent.ml.capture.frontends.trainers import find_loop
    from solvent.ml.capture.frontends.trainers.keywords import UnknownKeyword

    model, loss, optimizer, data = objects
    if steps is not None and epochs is not None:
        raise InvalidRequest("`steps` and `epochs` both set the length of the training: give one")
    settings: dict[str, Any] = {key: value for key, value in variables.items() if key in Variables.__annotations__}
    keywords = {key: value for key, value in variables.items() if key not in settings}
    try:
        loop = find_loop(model, loss, optimizer, data, validation, steps=steps, epochs=epochs, keywords=keywords)
    except UnknownKeyword as error:
        raise InvalidRequest(str(error)) from None
    if loop is None:
        _validate_plain_call(model, optimizer, data, keywords)
        settings |= {"steps": steps, "epochs": epochs, "validation": validation}
    validate_one_process(optimizer, data)
    return loop, settings | {"batch_size": batch_size, "scheduler": unwrap_prepared(scheduler)}


def _validate_plain_call(model: Any, optimizer: Any, data: Any, unknown_keywords: Collection[str]) -> None:
    """Raise `InvalidRequest` if a call without a library's trainer has an unknown argument, or lacks one."""
    from torch import nn

    if unknown_keywords:
        keyword = next(iter(unknown_keywords))
        raise InvalidRequest(f"solvent.train has no argument `{keyword}`; help(solvent.train) lists them")
    if isinstance(model, list | tuple | dict) or isinstance(optimizer, list | tuple | dict):
        raise InvalidRequest(ONE_MODEL)
    if optimizer is None or data is None or not isinstance(model, nn.Module):
        missing = " without an optimizer" if optimizer is None else " without data" if data is None else " as the model"
        raise InvalidRequest(
            "solvent.train takes (model, loss or None, optimizer, data), a Trainer, or a LightningModule with its "
            f"loader; it got a {type(model).__name__}{missing}"
        )
