"""`LocalEvaluator`: evaluations in this process. Each run finds the states that an equal one has saved."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from solvent.certificates.scores import name_statement
from solvent.ml.backend.evaluation import Destination, Evaluated, EvaluationRun, Evaluator, ScoreRecord
from solvent.ml.backend.folders.folder_inputs import add_score_inputs
from solvent.ml.backend.inputs.cache_holds import holding_weights
from solvent.ml.backend.inputs.embedded_tensors import require_no_rows, upload_rows
from solvent.ml.backend.inputs.start_state import Start, fit_to_state, require_same_map
from solvent.ml.local.folders import (
    build_evidence,
    build_evidence_without_steps,
    require_room_after,
    write_local_folder,
    write_local_model,
)
from solvent.ml.local.held_results import HeldResult, find_held
from solvent.ml.local.run import Finished, LocalRun, show_digest
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.program_limit import ProgramLimit
from solvent.ml.training.saved_models.evaluations import read_certified, write_score
from solvent.ml.training.saved_models.folder_update import EarlierResult
from solvent.ml.training.tensors import layout_of
from solvent.runtime.trees import root_of_joined
from solvent.text.terminal import print_line

LOCAL_SEED = 0
"""An evaluation draws no random number, and has a fixed order. So its seed only enters its id."""
DIGEST = "The same program, rows and weights give this digest on any supported machine: {}"


class LocalEvaluator(Evaluator):
    """Evaluates on a ``device`` of this machine. Mutable."""

    name = "This machine"
    publishes = False

    def __init__(self, device: str, checkpoint_interval: int | None = None, is_private: bool = False) -> None:
        super().__init__(checkpoint_interval)
        self._device = device
        self._is_private = is_private
        self._held: HeldResult | None = None
        """The training whose last state has the weights."""
        self._destination: Destination | None = None
        self._intervals: Sequence[int] = ()
        self._final_roots: list[bytes] = []

    def choose_base(self, model: Any, destination: Destination | None) -> bytes | None:
        self._destination = destination
        held = find_held(model)
        earlier = EarlierResult.read(destination.path) if destination else None
        if held is None or (earlier is not None and earlier.task_id != held.lineage[-1].task.id):
            return None
        self._held = held
        return held.lineage[-1].task.id

    def choose_limit(self) -> ProgramLimit:
        return ProgramLimit.PRIVATE if self._is_private else ProgramLimit.NONE  # a certificate shows the order

    def compile(self, compile_into: Callable[[Path], list[Bundle]], intervals: Sequence[int]) -> list[Bundle]:
        self._intervals = intervals
        bundles = compile_into(self.contexts.enter_context(holding_weights()))  # after a kill, the next call deletes it
        return [upload_rows(bundle) for bundle in bundles] if self._destination else bundles

    def open(self, bundles: Sequence[Bundle]) -> list[EvaluationRun]:
        if destination := self._destination:
            is_new = EarlierResult.read(destination.path) is None
            training = self._held.lineage if self._held and is_new else ()
            for bundle in (*bundles, *(result.bundle for result in training)):
                require_no_rows(bundle, self._is_private, destination.include_data)
            for bundle in bundles:
                require_room_after(self._held.lineage if self._held else (), bundle)
        return [
            _Run(self._open_run(bundle, interval), self._finish)
            for bundle, interval in zip(bundles, self._intervals, strict=True)
        ]

    def _open_run(self, bundle: Bundle, interval: int) -> LocalRun:
        base = None
        if (held := self._held) is not None:
            trained = held.lineage[-1].task
            require_same_map(bundle, trained.id, trained.spec)
            start = Start(fine_tunes=trained.id)
            bundle = fit_to_state(bundle, start, layout_of(held.state), "the training's last state")
            base = (trained, held.state)
        return LocalRun(bundle, LOCAL_SEED, interval, device=self._device, base=base, label="evaluating")

    def start(self) -> None:
        """Do nothing, since the runs compute one after the other."""

    def _finish(self, run: LocalRun) -> Evaluated:
        with run.showing_progress():
            finished = run.finish(is_private=self._is_private)
        self._final_roots.append(finished.result.task.final_root)
        return _Evaluated(finished, self._held)

    def describe(self) -> list[str]:
        roots = self._final_roots
        return [DIGEST.format(show_digest(roots[0] if len(roots) == 1 else root_of_joined(b"".join(roots))))]


@dataclass(frozen=True)
class _Run(EvaluationRun):
    run: LocalRun
    evaluate: Callable[[LocalRun], Evaluated]

    def name_statement(self) -> str:
        return name_statement(self.run.id, is_local=True)

    def finish(self) -> Evaluated:
        return self.evaluate(self.run)


class _Evaluated(Evaluated):
    not_written = "the evaluation has finished, but {path} was not written: {error}"

    def __init__(self, finished: Finished, training: HeldResult | None) -> None:
        self._result, self.state = finished
        self.task_id = self._result.task.id
        self.data = self._result.task.spec.data
        self._training = training

    def write_model(self, destination: Destination) -> None:
        if training := self._training:
            write_local_folder(training.lineage, training.state, *destination, warn=print_line)
        else:  # its inputs are those of the score
            write_local_model([self._result], self.state, *destination, warn=print_line)

    def write_score(self, destination: Destination, score: ScoreRecord) -> None:
        path, include_data = destination
        if not include_data and not self._training and read_certified(path).withholds_programs:
            evidence = build_evidence_without_steps(self._result)  # they have the model's numbers too
        else:
            evidence = build_evidence([*(self._training.lineage if self._training else ()), self._result])
        write_score(evidence, score.scorer, score.results, score.dataset, path, print_line, score.drafts)
        add_score_inputs(path, self.task_id, self.state, include_data, print_line, self._result.bundle)
