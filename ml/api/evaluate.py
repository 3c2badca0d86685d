"""`solvent.evaluate`: score a model in one call, locally or on the network. Repeating it does not pay twice.

This module checks the arguments and chooses the backend. `solvent.ml.train.evaluation` shows what happens then.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

from solvent.connection.interception import get_stand_in
from solvent.ml.api.backends import UNPAID, connected, pruning_afterwards, read_device, validate_local
from solvent.ml.api.decorators import never_silent, without_traceback
from solvent.ml.backend.acceptance import read_accept
from solvent.ml.submitter.account import Submitter
from solvent.ml.submitter.engine.publication import with_consent
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request, parse_solv
from solvent.ml.torch_version import warn_if_torch_is_untested

if TYPE_CHECKING:
    import torch

    from solvent.ml.backend.evaluation import Evaluator
    from solvent.ml.backend.scores import Evaluation


@without_traceback
@never_silent
def evaluate(  # noqa: PLR0913 - what to evaluate, and how to pay for it
    model: Any,
    data: Any = None,
    *,
    budget: float | str | None = None,
    certify: str | os.PathLike[str] | None = None,
    include_data: bool = False,
    dataset: str | None = None,
    scorer: str | None = None,
    batch_size: int | None = None,
    target: str | None = None,
    preprocess: Callable[[torch.Tensor], torch.Tensor] | None = None,
    account: Submitter | str | None = None,
    request: Request = DEFAULT_REQUEST,
    output: str | int | None = None,
    local: bool | str = False,
    name: str | None = None,
    public: bool = False,
    accept: str | Iterable[str] = (),
) -> Evaluation:
    """Score ``model`` on every row of ``data`` once, and return the metrics and each row's results.

    On the network, the price is shown first. The same call again resumes an interrupted evaluation, or returns a
    finished one at no cost. The model is not changed.

    :param model: a module that returns logits or predictions, or a ``Trainer`` of Transformers.
    :param data: any form that `solvent.train` takes; of a pair (train, test), the test set. Rows of different lengths
        are padded on the right. By default a trainer's ``eval_dataset``.
    :param budget: the most that the call may take from the account, in SOLV. Without a budget, you are asked to confirm
        the price.
    :param certify: a folder that already has these weights and their certificate, or a new folder, which then gets the
        model too. The score is added to the folder's certificate and model card (docs/guides/evaluation.md).
    :param include_data: also publish the scored rows in that folder, so that anybody can replay the score. A new
        folder gets the inputs of its model's training too, as in `solvent.train`.
    :param dataset: what the model card calls the data. Nothing proves this name.
    :param scorer: ``classification``, ``regression`` or ``tokens``; by default the one that fits outputs and targets.
    :param batch_size: the rows of a step; at most 32 by default. It changes no bit of the results.
    :param target: the column or the field to predict; by default Solvent infers it from the fields' names and the
        model's own loss.
    :param preprocess: turns a batch of the data's first field into the model's input, as in `solvent.train`.
    :param account: as in `solvent.train`.
    :param request: the task's terms. ``assurance`` is ``full`` by default. With ``start=Start(fine_tunes=TASK)``, that
        task's weights are evaluated instead of the model's own.
    :param output: the key or the index of the output to score, if the model returns several and Solvent cannot infer
        the right one from the model's loss.
    :param local: True evaluates in this process, on all its cores. A device name such as ``"cuda:1"`` evaluates on that
        GPU. The results are the network's, bit for bit. ``budget``, ``account`` and the terms in ``request`` that
        concern workers and prices are ignored. A ``request`` with a ``start`` is refused.
    :param name: the run's name on this machine. If another release may have paid for this evaluation, the call asks for
        one: that task's id returns its score, and a new name evaluates again.
    :param public: lets everybody read the rows, their labels and the weights, as in `solvent.train`.
    :param accept: the names of known differences from your own evaluation to allow, as a refusal gives them.
    :raises BudgetExceeded: if the price exceeds ``budget``, or you decline it.
    :raises NoResult: if the task ends without results, or the ``certify`` folder cannot be written afterwards.
    :raises SolventError: for unreadable data, an ambiguous output or target, or a model that is unsupported or whose
        results depend on the batch; nothing was paid.
    """
    warn_if_torch_is_untested()
    # These import PyTorch, which must come after the check of its version.
    from solvent.ml.api.columns import find_training_columns
    from solvent.ml.capture.evaluation.config import describe_evaluation, is_trainer, split_trainer
    from solvent.ml.capture.user_step.four_bit_layers import exposing_scales
    from solvent.ml.local.evaluator import LocalEvaluator
    from solvent.ml.submitter.evaluate_call.evaluator import NetworkEvaluator, with_requested_weights
    from solvent.ml.submitter.evaluate_call.runs import Payment
    from solvent.ml.submitter.train_call.confirmation import ask_user
    from solvent.ml.train.evaluation import open_folder, require_intended, run_evaluations

    limit = None if budget is None else parse_solv(budget, "budget")
    request = with_consent(request, public)
    confirm = partial(ask_user, verb="evaluate") if limit is None else lambda _: None
    has_trainer = is_trainer(model)
    trainer = model if has_trainer else None
    accepted = read_accept(accept)
    folder = open_folder(certify, dataset, trainer, include_data, UNPAID if local is False else "")
    processor = None
    if has_trainer:
        model, data, processor = split_trainer(model, data)
    describe = partial(
        describe_evaluation,
        data=data,
        scorer=scorer,
        batch_size=batch_size,
        target=target,
        preprocess=preprocess,
        processor=processor,
        output=output,
    )
    if stand_in := get_stand_in():
        with exposing_scales(model):
            config = describe(model, training=None if has_trainer else stand_in.columns)
        evaluation: Evaluation = stand_in.evaluate([config])[0]
        return evaluation
    device = read_device(local)
    with exposing_scales(model), ExitStack() as contexts:
        evaluator: Evaluator
        if device:
            validate_local(request)
            contexts.enter_context(pruning_afterwards())
            evaluator = LocalEvaluator(device, request.checkpoint_interval, bool(request.readers))
            client, evaluated = None, model
        else:
            secret_key, client = contexts.enter_context(connected(account))
            evaluator = NetworkEvaluator(Payment(secret_key, client, limit, confirm), request, name)
            evaluated = with_requested_weights(client, model, request)
        config = describe(evaluated, training=None if has_trainer else find_training_columns(client, model, request))
        return run_evaluations(evaluator, [config], folder, partial(require_intended, config, trainer, accepted))[0]
