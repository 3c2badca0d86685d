"""`ExactModel`: a language model's best tokens as the network computes them, on this machine."""

from __future__ import annotations

from pathlib import Path

import numpy as np
from torch import Tensor, nn

from solvent.certificates.texts import Text, Tokens
from solvent.formats.evaluation_format import MIN_STEPS, TOKENS
from solvent.ml.capture.evaluation.binding import NEXT_TOKENS, predict
from solvent.ml.capture.evaluation.compiler import compile_evaluation
from solvent.ml.capture.evaluation.config import as_evaluated, describe_evaluation
from solvent.ml.capture.evaluation.programs import list_tensors
from solvent.ml.capture.evaluation.rows import TOKEN_IDS
from solvent.ml.capture.graph.builder import Builder, Ref
from solvent.ml.capture.trace.functional_call import with_tensors
from solvent.ml.capture.trace.standard_step import state_inputs
from solvent.ml.capture.trace.tracer import lower_function
from solvent.ml.exact.executor import Executor
from solvent.ml.progress import stage
from solvent.ml.submitter.evaluate_call.runs import digest_evaluation
from solvent.ml.submitter.request import DEFAULT_REQUEST
from solvent.ml.training.job import standalone_job
from solvent.ml.training.precision.half_programs import narrow_program
from solvent.runtime.vm.check import CheckedProgram, check_program
from solvent.runtime.vm.program import Input

BEST_TOKENS = "best_tokens"
SPARE_POSITIONS = 64
"""Positions traced beyond a text's own, so that a slightly longer text needs no new trace."""


class ExactModel:
    """A causal language model on the workers' kernels. Mutable: it keeps the program of the longest text so far.

    It begins by compiling a tiny evaluation into ``scratch``, so an unsupported model is refused before any draft.

    :param max_positions: the most tokens that it will have to read.
    """

    def __init__(self, model: nn.Module, max_positions: int, scratch: Path) -> None:
        fields = {name: np.ones((MIN_STEPS, 2), np.int64) for name in (TOKEN_IDS, NEXT_TOKENS)}
        self._config = describe_evaluation(model, fields, scorer=TOKENS)
        self._bundle = compile_evaluation(self._config, scratch, MIN_STEPS, compare=False)
        self._max_positions = max_positions
        self._positions = 0
        self._executor: Executor | None = None

    @property
    def digest(self) -> str:
        """A hash of the model's weights and of what it computes with them."""
        return digest_evaluation(self._bundle, DEFAULT_REQUEST)

    def find_correction(self, text: Text) -> Tokens | None:
        """Return an answer up to its first wrong token, with the right one in that place; None if all are right."""
        best_tokens = self._predict(text.inputs)[len(text.prompt) - 1 :]
        for index, (drafted, best) in enumerate(zip(text.answer, best_tokens, strict=True)):
            if drafted != best:
                return best_tokens[: index + 1]
        return None

    def release_memory(self) -> None:
        """Drop the program and its copy of the weights, until they are needed again."""
        self._executor = None

    def _predict(self, tokens: Tokens) -> Tokens:
        """Return the argmax of each position's logits. Of equal ones, ``row_max`` takes the lowest token id."""
        if self._executor is None or len(tokens) > self._positions:
            self._positions = min(len(tokens) + SPARE_POSITIONS, self._max_positions)
            self._executor = Executor(self._trace())
            self._executor.load(self._bundle.start)
        row = np.zeros((1, self._positions), np.int32)
        row[0, : len(tokens)] = tokens  # as in the task: padding on the left would change the order of sums
        job = standalone_job(self._executor.checked, ())
        best_tokens = self._executor.advance(job, 0, {TOKEN_IDS: row}, [])[BEST_TOKENS]
        return tuple(best_tokens[0, : len(tokens)].tolist())

    def _trace(self) -> CheckedProgram:
        config = self._config

        def forward(state: dict[str, Tensor], tokens: Tensor) -> list[Tensor]:
            logits = predict(with_tensors(config.model, state), config.objective, {TOKEN_IDS: tokens}, config.output)
            return [logits.argmax(-1)]

        with as_evaluated(config.model), stage("tracing"):
            tensors = list_tensors(config.model)
            weights = state_inputs(tensors, {})
            row = Input(kind="batch", name=TOKEN_IDS, dtype="i32", shape=(1, self._positions))
            builder = Builder([*weights, row])
            refs = {spec.name: Ref(value) for value, spec in enumerate(builder.inputs)}
            (best_tokens,) = lower_function(config.model, builder, forward, tensors, [], [row], refs)
        unchanged = {spec.name: refs[spec.name].value for spec in weights}
        program = check_program(builder.program(unchanged, {BEST_TOKENS: builder.materialise(best_tokens).value}))
        halves = self._bundle.halves
        return check_program(narrow_program(program, halves)) if halves else program
