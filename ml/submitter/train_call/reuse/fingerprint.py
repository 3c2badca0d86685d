"""The digests by which `solvent.train` recognises a training that it has paid for.

They depend on what the user gave, so they outlast new fields of `Request` and changes of the compiler. They are stored:
**if a byte of what is hashed here changes, raise `compiler_version.CURRENT`, or scripts that have paid pay again.**
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import cache
from typing import Any

import torch

from solvent.ml.backend.objects.digests import (
    digest_json,
    digest_random_weights,
    digest_weight_roots,
    digest_weights,
)
from solvent.ml.backend.objects.seeds import FIRST_CALL
from solvent.ml.backend.objects.user_objects import UserObjects
from solvent.ml.capture.batches.short_batches import list_shorter
from solvent.ml.capture.init.initializers import locate_fresh
from solvent.ml.capture.optim.schedules import learning_rates, read_schedule
from solvent.ml.capture.user_step.eager import Training, restoring_state
from solvent.ml.capture.user_step.operation_digest import digest_operations
from solvent.ml.progress import stage
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.tasks.task_files import ROOT
from solvent.ml.submitter.train_call.reuse.request_text import describe_terms
from solvent.ml.training import compiler_version
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.datasets.data import Dataset
from solvent.ml.training.program_limit import ProgramLimit, get_program_limit

DIRECT = ("clip_norm", "features", "mapped", "quick_gelu", "int8")
"""Settings that a fingerprint holds by name. The others count by their effect on steps, weights, rates or samples."""
COMPILER = ("ml/capture/**/*.py", "ml/samples/*.py", "runtime/vm/*.py")
"""The sources that decide which program the user's code becomes."""
TRACER = (
    "ml/capture/validate/coercion.py",
    "ml/capture/user_step/objective.py",
    "ml/capture/user_step/wrappers.py",
    "ml/capture/user_step/operation_digest.py",
)
"""The sources that decide what `digest_operations` sees of the user's code."""

SINGLE_TASK = ""
"""The `Fingerprint.stops` of a training whose weights are read only at its end."""
UNKNOWN = ""
"""A digest that was not stored, such as the `Fingerprint.weights` of a task that no later call has identified."""


@dataclass(frozen=True)
class Fingerprint:
    """Digests of one call of `solvent.train`. `stored_tasks` reads and writes them."""

    settings: str
    """Account, terms, samples, the model's shapes, optimizer, schedule, and keywords that are not at their default."""
    operations: str
    """What model and loss compute (`digest_operations`); empty if one batch does not show it."""
    weights: str
    """The initial weights. They are kept apart: a model that is built again after a restart has others."""
    tracer: str
    """What observed the operations: PyTorch's version, and the sources that hand a batch to the model."""
    compiler: str
    """The compiler's sources and PyTorch's version."""
    compiled: str
    """`digest_compiled` of what that compiler made of the call."""
    origin: str = FIRST_CALL
    """The weights and the optimizer state that a later call of a loop starts from."""
    stops: str = SINGLE_TASK
    """The steps after which a trainer reads the weights, except the last."""
    fresh: str = ""
    """The tensors that have their layer's default initialisation (`locate_fresh`)."""
    version: int = compiler_version.UNKNOWN
    """The `compiler_version` that took these digests."""
    is_confirmed: bool = False
    """Whether only the user's word says that the task is this training. Its samples and length may then be others."""
    confirmed_at: float = 0.0
    """When the user last gave the task's id as ``name``, in seconds since 1970."""
    may_hash_bytes: bool = False
    """Whether `weights` may be the result of `digest_start_bytes`, as in a migrated fingerprint."""
    is_loop: bool = False
    """Whether it is known to be a trainer's loop, which may have more parts than `stops`."""
    has_derived_seed: bool = False
    """Whether the task's seed follows from `seed`, if there is one. Otherwise it was random."""
    seed: int | None = None
    """`PaidCall.script_seed`. A task without a derived seed gets that of the first seeded call that finds it."""
    draws: str = ""
    """What tells apart two models with fresh weights (`digest_random_weights`); empty for other models."""
    stream: str = ""
    """Where PyTorch's generator was when the call began (`mark_stream`)."""
    reinitializes: bool | None = None
    """The call's ``reinitialize``; None for a task from before that keyword, which stands for both values."""
    is_before_plans: bool = False
    """Whether it was compiled for a runtime that takes only one step program."""

    @property
    def start_weights(self) -> str:
        """The part of `origin` that identifies the weights."""
        return self.origin.partition(" ")[0]


NO_FINGERPRINT = Fingerprint(UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN, UNKNOWN)
"""What is known of a task without a stored fingerprint."""


def take_fingerprint(
    objects: UserObjects, account: bytes, request: Request, bundle: Bundle, initial: Any, weights: str = ""
) -> Fingerprint:
    """Return the digests of a training, which compiled to ``bundle``. ``initial`` is the user's keyword.

    :param weights: the model's `digest_weight_roots`, if the caller has it.
    """
    model = objects.trainer.model
    with stage("fingerprinting the training"):
        with objects.as_captured():
            samples, _ = objects.fit_data()
            training = objects.build_training(samples)
            batch = _choose_observed_batch(objects, bundle, samples)
            operations = digest_operations(training, batch.fields)
            settings = _describe_settings(objects, training)
            fresh = locate_fresh(training.model)
            draws = digest_random_weights(training, fresh, initial)
        if "FEATURES" in settings:  # the samples are made by weights that stay local
            settings["features"] = bundle.record.data_root.hex()
        return Fingerprint(
            settings=digest_json([account.hex(), describe_terms(request), settings]),
            operations=operations,
            weights=digest_start(weights or digest_weight_roots(model), initial),
            tracer=digest_sources(*TRACER),
            compiler=digest_sources(*COMPILER),
            compiled=digest_compiled(account, request, bundle),
            fresh=" ".join(sorted(fresh)),
            version=compiler_version.CURRENT,
            has_derived_seed=True,
            draws=draws,
            reinitializes=objects.config.reinitialize,
            is_before_plans=get_program_limit() is ProgramLimit.OLD_RUNTIME,
        )


def digest_start_bytes(objects: UserObjects, initial: Any) -> str:
    """Return the `Fingerprint.weights` that hashes the bytes of the float32 weights, instead of their roots."""
    with stage("identifying the weights"), objects.as_captured():
        return digest_start(digest_weights(objects.trainer.model), initial)


def digest_start(weights: str, initial: Any) -> str:
    """Return the `Fingerprint.weights` of a model whose ``weights`` have this digest."""
    distributions = sorted(dict(initial or {}).items())
    return digest_json([weights, repr(distributions)])


def _choose_observed_batch(objects: UserObjects, bundle: Bundle, samples: Dataset) -> Dataset:
    """Return the batch on which the model's operations are observed: a shorter one if there is one, else the first."""
    config = objects.config
    if not config.features and not config.mapped:
        program = bundle.as_traced.programs.first
        shorter = next(iter(list_shorter(program, samples, config.batch_size)), None)
        if shorter is not None:
            rows, shorter_samples = shorter
            return shorter_samples.take(slice(rows))
    return samples.take(slice(config.batch_size))


def _describe_settings(objects: UserObjects, training: Training) -> dict[str, Any]:
    """Describe the user's arguments, except code, weights and default values."""
    config = objects.config
    schedule: Any = learning_rates(config.learning_rates, config.steps)
    if objects.trainer.schedulers:
        with restoring_state(training):
            schedule = read_schedule(objects.trainer.schedulers, training.optimizer, config.steps, config.interval)
    settings = {
        "samples": [config.train.root.hex(), list(config.train.fields), dict(config.train.types)],
        "length": [config.steps, config.batch_size],
        "tensors": {name: [tensor.shape, str(tensor.dtype)] for name, tensor in training.tensors.items()},
        "optimizer": _describe_optimizer(training),
        "schedule": schedule,
    }
    if config.arrangement and config.arrangement.steps:
        recorded = config.arrangement.steps
        settings["recording"] = [recorded.updates, recorded.weights, config.momenta]
    if config.arrangement and len(config.arrangement.shapes) > 1:  # equal stored samples can be sliced differently
        settings["shapes"] = [repr(config.arrangement.shapes), config.arrangement.shape_of_step]
    for name in DIRECT:
        value = getattr(config, name)
        if value:  # a new setting changes nothing until it is used
            settings[name.upper()] = value
    return settings


def _describe_optimizer(training: Training) -> list[Any]:
    """Describe an optimizer: its class, and each group's parameters and non-default options."""
    optimizer_class: Any = type(training.optimizer)
    defaults = optimizer_class([torch.zeros(1, 1)]).defaults
    names = {id(tensor): name for name, tensor in training.tensors.items() if tensor.requires_grad}
    groups = []
    for group in training.optimizer.param_groups:
        options = {
            option: value
            for option, value in group.items()
            if option not in defaults or digest_json(value) != digest_json(defaults[option])
        }
        options["params"] = sorted(names[id(parameter)] for parameter in group["params"] if id(parameter) in names)
        groups.append(options)
    return [optimizer_class.__name__, groups]


def digest_compiled(account: bytes, request: Request, bundle: Bundle) -> str:
    """Return the digest of a compiled training without its initial weights and their format, as in `Note.training`."""
    record = bundle.as_traced.with_halves({}).record
    terms = str((record.batch_size, record.steps, describe_terms(request))).encode()
    digest = hashlib.blake2b(account, digest_size=32)
    for content in (record.train, record.data_root, terms, bundle.scalars):
        digest.update(hashlib.blake2b(content).digest())
    return digest.hexdigest()


@cache
def digest_sources(*patterns: str) -> str:
    """Return a digest of PyTorch's version and of some of Solvent's source files.

    :raises FileNotFoundError: if a pattern matches no file, whose changes would otherwise go unnoticed.
    """
    digest = hashlib.blake2b(torch.__version__.encode(), digest_size=32)
    for pattern in patterns:
        paths = sorted((ROOT / "solvent").glob(pattern))
        if not paths:
            raise FileNotFoundError(
                f"no file in {ROOT / 'solvent'} matches {pattern}: install Solvent again or, if you have moved the "
                "file, update `COMPILER` and `TRACER`"
            )
        for path in paths:
            digest.update(path.read_bytes())
    return digest.hexdigest()
