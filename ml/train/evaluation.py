"""The way of a model through `solvent.evaluate`, stage by stage. Start reading at `run_evaluations`.

`run_local_evaluations` has the same stages without a price, and runs the task in this process.
"""

from __future__ import annotations

import copy
import os
import tempfile
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from torch import nn

from solvent.certificates.evidence import count
from solvent.certificates.metrics import show_metrics
from solvent.certificates.scores import DATASET_NAME, UNNAMED, name_statement
from solvent.client import Client
from solvent.connection.interception import get_stand_in
from solvent.development import describe_interruption
from solvent.formats.evaluation_format import COLUMNS, TABLE_PREFIX
from solvent.ml.backend.acceptance import require_accepted
from solvent.ml.backend.inputs.embedded_tensors import require_no_rows, upload_rows
from solvent.ml.backend.scores import Evaluation, read_evaluation
from solvent.ml.capture.evaluation.compiler import choose_interval, compile_evaluation
from solvent.ml.capture.evaluation.config import CannotEvaluate, EvaluationConfig, list_trainer_differences
from solvent.ml.capture.host.child_process import may_compare
from solvent.ml.capture.user_step.wrappers import unwrap
from solvent.ml.capture.validate.mode_switches import has_own_modes
from solvent.ml.local.held_results import HeldResult, find_held
from solvent.ml.local.run import LocalRun, show_digest
from solvent.ml.submitter.accounting.task_names import TASK_ID
from solvent.ml.submitter.engine.cache_limit import holding_weights
from solvent.ml.submitter.engine.early_refusal import compile_within_budget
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
from solvent.ml.submitter.inputs.start_state import Start, fit_to_state, require_same_map
from solvent.ml.submitter.launch.cost_cap import count_spent
from solvent.ml.submitter.request import DEFAULT_REQUEST, Request
from solvent.ml.submitter.retry import Waiting, patiently
from solvent.ml.submitter.run import SINGLE, Run
from solvent.ml.submitter.tasks.results import Trained, fetch_trained
from solvent.ml.submitter.tasks.snapshots import take_snapshot
from solvent.ml.submitter.tasks.task_files import kept_bundle
from solvent.ml.submitter.train_call.confirmation import describe_cost
from solvent.ml.submitter.train_call.default_name import name_model
from solvent.ml.submitter.train_call.model_origin import Origin
from solvent.ml.submitter.train_call.paid_result import CertifiedFolder, require_certifiable
from solvent.ml.train.score_folder import ScoreFolder
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.column_names import read_column_names
from solvent.ml.training.datasets.data import ColumnNames
from solvent.ml.training.differences import Difference, Kind
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.tensors import Tensors, layout_of
from solvent.runtime.pallets import tasks
from solvent.runtime.trees import root_of_joined
from solvent.runtime.vm.job import DataSource
from solvent.text.terminal import print_line
from solvent.text.user_warnings import warn_user

LOCAL_SEED = 0
"""An evaluation draws no random number, and has a fixed order. So its seed only enters its id."""
NOTHING_EVALUATED = "The score may not be that of your own evaluation, so nothing was evaluated or paid."
DIGEST = "The same program, rows and weights give this digest on any supported machine: {}"


def open_folder(
    certify: str | os.PathLike[str] | None,
    dataset: str | None,
    trainer: Any = None,
    include_data: bool = False,
    is_local: bool = False,
) -> ScoreFolder | None:
    """Return the folder that the user named, if any. Raises `InvalidRequest` if it cannot hold a certified model."""
    if dataset is not None and not (isinstance(dataset, str) and DATASET_NAME.fullmatch(dataset)):
        raise InvalidRequest(f"`dataset` is {dataset!r}; it must have up to 96 letters, digits, spaces and ./-_")
    if get_stand_in():  # nothing is written, and the reader's folder may be read-only
        return None if certify is None else ScoreFolder(Path(certify), dataset or UNNAMED)
    path = CertifiedFolder.of(certify, trainer, include_data, is_local).path
    return None if path is None else ScoreFolder(path, dataset or UNNAMED, include_data, is_local)


def describe_requested(
    payment: Payment, model: Any, describe: Callable[..., EvaluationConfig], request: Request, has_trainer: bool
) -> EvaluationConfig:
    """Describe the evaluation of the weights that a request names, on the columns that they were trained on."""
    evaluated = with_requested_weights(payment.client, model, request)
    columns = None if has_trainer else find_training_columns(payment.client, model, request)
    return describe(evaluated, training=columns)


def describe_local(model: Any, describe: Callable[..., EvaluationConfig], has_trainer: bool) -> EvaluationConfig:
    """Describe the evaluation of a model as it is, on the columns that it was trained on."""
    return describe(model, training=None if has_trainer else find_training_columns(None, model, DEFAULT_REQUEST))


def require_intended(
    config: EvaluationConfig,
    trainer: Any,
    accepted: Collection[Kind],
    warn: Callable[[str], None] = warn_user,
    was_paid: bool = False,
) -> None:
    """Refuse an evaluation that may not be the user's own. Raises `CannotEvaluate` or `KnownDifference`.

    :param was_paid: whether an earlier call has paid for it. It then only warns of differences. A guess is refused even
        so, since that call may have named what it scored.
    """
    if config.ambiguity:
        raise CannotEvaluate(config.ambiguity)
    differences = (*config.differences, *list_trainer_differences(trainer))
    if was_paid:
        for doubt in (text for kind, text in differences if kind not in accepted):
            warn(f"the paid score may not be that of your own evaluation: {doubt}")
    else:
        sentences = [Difference(kind, f"{text[0].upper()}{text[1:]}.") for kind, text in differences]
        require_accepted(sentences, accepted, NOTHING_EVALUATED)
    for warning in config.warnings:
        warn(warning)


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


def find_training_columns(client: Client | None, model: Any, request: Request) -> ColumnNames | None:
    """Return the columns that a task from this machine trained the model on, if one did."""
    if not isinstance(model, nn.Module):
        return None
    if request.start.base is None and (held := find_held(model)):
        return read_column_names(held.lineage[-1].bundle.folder)
    task_id = request.start.base or Origin.of(client, model).task
    bundle = None if task_id is None else kept_bundle(task_id)
    return None if bundle is None else read_column_names(bundle.folder)


def run_evaluations(
    payment: Payment,
    configs: Sequence[EvaluationConfig],
    request: Request,
    folder: ScoreFolder | None,
    name: str | None = None,
    validate: Callable[..., None] = lambda was_paid: None,
) -> list[Evaluation]:
    """Evaluate one model on several sets of rows, side by side and within one budget. Raises as `solvent.evaluate`.

    :param name: as in `solvent.evaluate`. It can be a task's id only if there is one set of rows.
    :param validate: is told whether an earlier call ``was_paid`` as soon as that is known, as `require_intended`.
    """
    client = payment.client
    may_be_paid = has_evaluations(payment) and not any(config.ambiguity for config in configs)
    if not may_be_paid:
        validate(was_paid=False)
    require_consent_unless_resumable(client, request)
    model = configs[0].model
    confirmed = bytes.fromhex(name.removeprefix("0x")) if name and TASK_ID.fullmatch(name) else None
    request = replace(request, assurance=request.assurance or tasks.FULL)
    if request.start.base is None:  # the weights of a model that Solvent trained come from its settled state
        request = replace(request, start=Start(fine_tunes=Origin.of(client, model).task))

    with ExitStack() as claims:
        with tempfile.TemporaryDirectory(prefix="solvent-") as scratch:
            # 1. Compile, and compare with PyTorch. A refusal costs nothing.
            _print_notes(configs[0])
            intervals = [choose_interval(config, request.checkpoint_interval) for config in configs]
            requests = [replace(request, checkpoint_interval=interval) for interval in intervals]
            bundles = compile_within_budget(
                client,
                requests[0],
                SINGLE,
                payment.budget,
                partial(_compile_all, configs, intervals, Path(scratch)),
                (lambda _: None) if confirmed else partial(require_affordable, payment, request, requests),
            )
            _print_comparisons(bundles)
            digests = [digest_evaluation(bundle, request) for bundle in bundles]
            if confirmed:
                digests = [find_confirmed_digest(payment, bundles[0], request, confirmed)]
            if folder is not None:
                bundles = folder.fit(client, bundles, request)

            # 2. Find the runs of an earlier call, or create them. The trace's resets have fixed the checkpoints.
            former_name = name or f"{type(model).__name__}-evaluation"
            name = name or f"{name_model(model)}-evaluation"
            claims.enter_context(claiming(payment, digests, name))
            runs = [
                open_evaluation(payment, bundle, own_request, digest, name, former_name, confirmed is not None)
                for bundle, own_request, digest in zip(bundles, requests, digests, strict=True)
            ]
            require_not_misread(payment, runs, (name, former_name))
            if may_be_paid:
                validate(was_paid=all(map(is_paid, runs)))

        # 3. Price all of them, before the first is paid. Then each has a journal, which another call finds.
        if folder is not None:
            folder.require_room(sum(not _is_in_folder(run, folder) for run in runs))
            if not all(run.journal.rounds for run in runs):
                require_certifiable(client)
        start_within_budget(payment, runs)

    # 4. Run. Only this pays.
    for run in runs:
        if not run.journal.rounds:
            run.submit_round()
    evaluations = [_finish(run, config, folder) for run, config in zip(runs, configs, strict=True)]
    if folder is not None:
        folder.report()
    return evaluations


def run_local_evaluations(
    device: str, configs: Sequence[EvaluationConfig], request: Request, folder: ScoreFolder | None
) -> list[Evaluation]:
    """Evaluate one model on several sets of rows, on a ``device`` of this machine. Raises as `solvent.evaluate`."""
    held = find_held(configs[0].model)  # as on a chain, a trained model's weights come from its training's last state
    if held is not None and folder is not None and not folder.may_hold(held.lineage[-1].task.id):
        held = None
    training = held.lineage if held else ()
    request = replace(request, start=Start(fine_tunes=training[-1].task.id if training else None))

    with holding_weights() as scratch:  # after a kill, the next call deletes it
        # 1. Compile, and compare with PyTorch.
        _print_notes(configs[0])
        intervals = [choose_interval(config, request.checkpoint_interval) for config in configs]
        bundles = _compile_all(configs, intervals, scratch)
        _print_comparisons(bundles)
        if folder is not None:
            bundles = folder.fit(None, [upload_rows(bundle) for bundle in bundles], request)
            is_certified = EarlierResult.read(folder.path) is not None
            for bundle in (*bundles, *(() if is_certified else (result.bundle for result in training))):
                require_no_rows(bundle, bool(request.readers), folder.include_data)

        # 2. Create the runs. Each finds the states that an equal one has saved.
        runs = [
            _open_local(bundle, interval, device, held) for bundle, interval in zip(bundles, intervals, strict=True)
        ]
        if folder is not None:
            folder.require_room(sum(not (folder.path / name_statement(run.id, is_local=True)).exists() for run in runs))

        # 3. Run and certify.
        evaluations = []
        roots = []
        for config in configs:
            run = runs.pop(0)  # a finished run may hold a copy of the weights
            with run.showing_progress():
                result, state = run.finish(is_private=bool(request.readers))
            tables = _read_tables(state, config.scorer)
            evaluations.append(read_evaluation(run.id, config.scorer, tables, run.spec.data, cost=0))
            roots.append(result.task.final_root)
            print_line(f"{_describe_outcome(evaluations[-1], config, run.spec.data, 'This machine')}.")
            if folder is not None:
                results = b"".join(tables.values())
                folder.add_local(held, result, state, config.scorer, results, config.drafts)
    if folder is not None:
        folder.report()
    print_line(DIGEST.format(show_digest(roots[0] if len(roots) == 1 else root_of_joined(b"".join(roots)))))
    return evaluations


def _open_local(bundle: Bundle, interval: int, device: str, held: HeldResult | None) -> LocalRun:
    base = None
    if held is not None:
        trained = held.lineage[-1].task
        require_same_map(bundle, trained.id, trained.spec)
        bundle = fit_to_state(bundle, Start(fine_tunes=trained.id), layout_of(held.state), "the training's last state")
        base = (trained, held.state)
    return LocalRun(bundle, LOCAL_SEED, interval, device=device, base=base, label="evaluating")


def _print_notes(config: EvaluationConfig) -> None:
    if config.rows.data.note:
        print_line(f"In the data, {config.rows.data.note}.")
    if config.note:
        print_line(config.note)


def _print_comparisons(bundles: Sequence[Bundle]) -> None:
    for note in dict.fromkeys(bundle.comparison_note for bundle in bundles):
        print_line(note)


def _compile_all(configs: Sequence[EvaluationConfig], intervals: Sequence[int], scratch: Path) -> list[Bundle]:
    return [
        compile_evaluation(config, Path(tempfile.mkdtemp(dir=scratch)), interval, may_compare=may_compare)
        for config, interval in zip(configs, intervals, strict=True)
    ]


def _is_in_folder(run: Run, folder: ScoreFolder) -> bool:
    task_id = run.journal.latest
    return task_id is not None and (folder.path / name_statement(task_id)).exists()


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


def _finish(run: Run, config: EvaluationConfig, folder: ScoreFolder | None) -> Evaluation:
    """Follow a run until it has settled, and certify its score. That costs nothing, so it can be repeated."""
    scorer = config.scorer
    evaluated = follow_evaluation(run)
    spec = patiently(run.client, partial(take_snapshot, run.client, evaluated.name)).task.spec
    tables = _read_tables(evaluated.state, scorer)
    evaluation = read_evaluation(evaluated.name, scorer, tables, spec.data, count_spent(run))
    print_line(f"{_describe_outcome(evaluation, config, spec.data, 'The network')}. {describe_cost(run)}.")
    if folder is not None:
        folder.add(run.client, evaluated, spec.base, scorer, b"".join(tables.values()), config.drafts)
    return evaluation


def _read_tables(state: Tensors, scorer: str) -> dict[str, bytes]:
    return {name: state[TABLE_PREFIX + name].astype("<f4").tobytes() for name in COLUMNS[scorer]}


def _describe_outcome(evaluation: Evaluation, config: EvaluationConfig, data: DataSource, evaluator: str) -> str:
    if config.drafts:  # the accuracy of their tokens would be taken for the benchmark's
        confirmed = int((evaluation.rows["correct"] == evaluation.rows["tokens"]).sum())
        return f"{evaluator} confirmed {confirmed:,} of {count(len(config.drafts), 'text')}"
    return f"On {data.sample_count:,} rows: {show_metrics(evaluation.metrics)}"
