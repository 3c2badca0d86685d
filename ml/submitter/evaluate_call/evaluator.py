"""`NetworkEvaluator`: evaluations as paid tasks."""

from __future__ import annotations

import copy
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from torch import nn

from solvent.certificates.scores import name_statement
from solvent.client import Client
from solvent.development import describe_interruption
from solvent.ml.backend.evaluation import Destination, Evaluated, EvaluationRun, Evaluator, ScoreRecord
from solvent.ml.backend.folders.folder_inputs import add_score_inputs
from solvent.ml.backend.inputs.kept_bundles import kept_bundle
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.capture.validate.mode_switches import has_own_modes
from solvent.ml.submitter.accounting.task_names import TASK_ID
from solvent.ml.submitter.engine.early_refusal import compile_within_budget, require_task_runtime_unless_resumable
from solvent.ml.submitter.engine.publication import require_consent_unless_resumable
from solvent.ml.submitter.errors import InvalidRequest, NoResult, PartFailed
from solvent.ml.submitter.evaluate_call.runs import (
    Payment,
    claiming,
    digest_evaluation,
    find_confirmed_digest,
    has_evaluations,
    is_paid,
    open_evaluation,
    require_affordable,
    require_not_misread,
    start_within_budget,
)
from solvent.ml.submitter.events import BriefDisplay, TaskProgress
from solvent.ml.submitter.launch.cost_cap import count_spent
from solvent.ml.submitter.pricing.program_limits import choose_limit
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import Waiting, patiently
from solvent.ml.submitter.run import SINGLE, Run
from solvent.ml.submitter.tasks.results import Trained, fetch_trained, write_folder
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.train_call.confirmation import describe_cost
from solvent.ml.submitter.train_call.default_name import name_model
from solvent.ml.submitter.train_call.model_origin import find_origin
from solvent.ml.submitter.train_call.paid_result import require_certifiable
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.program_limit import ProgramLimit
from solvent.ml.training.saved_models.evaluations import add_evaluation
from solvent.ml.training.saved_models.model_folder import write_model_folder
from solvent.runtime.pallets import tasks
from solvent.text.terminal import print_line


class NetworkEvaluator(Evaluator):
    """Has the network evaluate, side by side and within one budget. Mutable.

    :param name: as in `solvent.evaluate`. It can be a task's id only if there is one set of rows.
    """

    name = "The network"
    _model: Any
    _certifies: bool
    _requests: list[Request]
    """The request of each evaluation, with its own checkpoint interval."""
    _digests: list[str]
    _runs: list[Run]

    def __init__(self, payment: Payment, request: Request, name: str | None = None) -> None:
        super().__init__(request.checkpoint_interval)
        self.publishes = not request.readers
        self._payment = payment
        self._client = payment.client
        self._request = request
        self._given_name = name
        self._confirmed = bytes.fromhex(name.removeprefix("0x")) if name and TASK_ID.fullmatch(name) else None
        self._scratch = self.contexts.enter_context(ExitStack())
        """It ends once the runs have their own copies of the bundles."""
        self._claims = self.contexts.enter_context(ExitStack())
        """They end once each run has a journal, which another call finds."""

    def may_be_committed(self) -> bool:
        return has_evaluations(self._payment)

    def read_genesis(self) -> bytes:
        return self._client.genesis_hash()

    def choose_base(self, model: Any, destination: Destination | None) -> bytes | None:
        request = self._request
        require_consent_unless_resumable(self._client, request)
        require_task_runtime_unless_resumable(self._client)
        # The weights of a model that Solvent trained come from its settled state.
        base = request.start.base or find_origin(self._client, model).task
        start = request.start if request.start.base else Start(fine_tunes=base)
        self._request = replace(request, assurance=request.assurance or tasks.FULL, start=start)
        self._model = model
        self._certifies = destination is not None
        return base

    def choose_limit(self) -> ProgramLimit:
        return patiently(self._client, partial(choose_limit, self._client, self._request))

    def compile(self, compile_into: Callable[[Path], list[Bundle]], intervals: Sequence[int]) -> list[Bundle]:
        payment, request = self._payment, self._request
        self._requests = [replace(request, checkpoint_interval=interval) for interval in intervals]
        scratch = Path(self._scratch.enter_context(TemporaryDirectory(prefix="solvent-")))
        bundles: list[Bundle] = compile_within_budget(
            self._client,
            self._requests[0],
            SINGLE,
            payment.budget,
            partial(compile_into, scratch),
            (lambda _: None) if self._confirmed else partial(require_affordable, payment, request, self._requests),
        )
        if self._confirmed:
            self._digests = [find_confirmed_digest(payment, bundles[0], request, self._confirmed)]
        else:
            self._digests = [digest_evaluation(bundle, request) for bundle in bundles]
        return bundles

    def open(self, bundles: Sequence[Bundle]) -> list[EvaluationRun]:
        payment = self._payment
        former_name = self._given_name or f"{type(self._model).__name__}-evaluation"
        name = self._given_name or f"{name_model(self._model)}-evaluation"
        self._claims.enter_context(claiming(payment, self._digests, name))
        self._runs = [
            open_evaluation(payment, bundle, request, digest, name, former_name, self._confirmed is not None)
            for bundle, request, digest in zip(bundles, self._requests, self._digests, strict=True)
        ]
        require_not_misread(payment, self._runs, (name, former_name))
        self._scratch.close()
        return [_PaidRun(run) for run in self._runs]

    def start(self) -> None:
        """Price all runs, and then pay for them."""
        if self._certifies and not all(run.journal.rounds for run in self._runs):
            require_certifiable(self._client)
        start_within_budget(self._payment, self._runs)
        self._claims.close()
        for run in self._runs:
            if not run.journal.rounds:
                run.submit_round()


@dataclass(frozen=True)
class _PaidRun(EvaluationRun):
    run: Run

    def is_committed(self) -> bool:
        return is_paid(self.run)

    def name_statement(self) -> str | None:
        task_id = self.run.journal.latest
        return None if task_id is None else name_statement(task_id)

    def finish(self) -> Evaluated:
        return _Settled(self.run, follow_evaluation(self.run))


class _Settled(Evaluated):
    not_written = "the evaluation has settled, but {path} was not written: {error}. Repeating it pays nothing"

    def __init__(self, run: Run, final: Trained) -> None:
        spec = patiently(run.client, partial(take_snapshot, run.client, final.name)).task.spec
        self.task_id, self.state, self.data = final.name, final.state, spec.data
        self.cost = count_spent(run)
        self.cost_note = f"{describe_cost(run)}."
        self._client = run.client
        self._bundle = final.bundle
        self._base: bytes = spec.base

    def write_model(self, destination: Destination) -> None:
        client, (path, include_data) = self._client, destination
        if self._base:
            trained = patiently(client, partial(fetch_trained, client, self._base, kept_bundle(self._base)))
            write_folder(client, trained, path, include_data, warn=print_line)
        else:  # its inputs are those of the score
            write_model_folder(
                client, self.task_id, self.state, self._bundle, path, warn=print_line, has_rows=include_data
            )

    def write_score(self, destination: Destination, score: ScoreRecord) -> None:
        path, include_data = destination
        scorer, results, dataset, drafts = score
        add_evaluation(self._client, self.task_id, scorer, results, dataset, path, print_line, drafts)
        add_score_inputs(path, self.task_id, self.state, include_data, print_line)


def with_requested_weights(client: Client, model: Any, request: Request) -> Any:
    """Return the model or, if the request names a task's weights, a copy that has them. Raises `SolventError`."""
    if request.mode != tasks.EXACT:
        raise InvalidRequest("an evaluation needs `mode=exact`: only that gives the same score on every machine")
    if request.start != Start(fine_tunes=request.start.fine_tunes):
        raise InvalidRequest("an evaluation runs all its steps: of `start`, it takes only `fine_tunes`")
    task_id = request.start.base
    if task_id is None or not isinstance(model, nn.Module):
        return model
    trained = patiently(client, partial(fetch_trained, client, task_id, kept_bundle(task_id)))
    copied = copy.deepcopy(unwrap(model))
    if has_own_modes(copied):  # in eval() it may hold other weights than those that the evaluation would start from
        copied.train()
    return trained.load_into(copied)


def follow_evaluation(run: Run) -> Trained:
    """Show a run's progress until it has settled, and return its final state. Raises `NoResult` if its task fails."""
    display = BriefDisplay()
    try:
        for event in run:
            if isinstance(event, TaskProgress | Waiting):
                display(event)
    except PartFailed as error:
        raise NoResult(f"{error}; the same call submits it again") from None
    except KeyboardInterrupt:
        raise KeyboardInterrupt(describe_interruption(run.client.url, run.name, "Repeat the call to resume")) from None
    return run.result()
