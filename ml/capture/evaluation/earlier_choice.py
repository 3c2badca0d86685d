"""What release 0.5.0 scored, where today another pair is scored or none. Its tasks and folders are still recognised."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from solvent.ml.capture.evaluation.config import EvaluationConfig
from solvent.ml.capture.release_0_5 import compiling_as_0_5
from solvent.runtime.errors import SolventError


def describe_or_recall(
    describe: Callable[[], EvaluationConfig], exists: Callable[[EvaluationConfig], bool]
) -> EvaluationConfig:
    """Return today's evaluation, unless 0.5.0's differs and ``exists``. Then return that, with a ``doubt``.

    :raises SolventError: as ``describe`` does.
    """
    try:
        config = describe()
    except SolventError as error:
        earlier = _describe_earlier(describe)
        if earlier is None or not exists(earlier):
            raise
        return _with_doubt(earlier, f"a new one would be refused, since {error}")
    earlier = _describe_earlier(describe) if config.correction else None
    if earlier is None or _is_same(earlier, config) or not exists(earlier):
        return config
    return _with_doubt(
        earlier, f"{config.correction}. A new evaluation needs `output=`, which is 0 for a single tensor"
    )


def _describe_earlier(describe: Callable[[], EvaluationConfig]) -> EvaluationConfig | None:
    try:
        with compiling_as_0_5():
            return describe()
    except SolventError:
        return None


def _is_same(first: EvaluationConfig, second: EvaluationConfig) -> bool:
    def identify(config: EvaluationConfig) -> tuple[object, ...]:
        data = config.rows.data
        return config.scorer, config.output, config.objective.inputs, data.layout, data.root

    return identify(first) == identify(second)


def _with_doubt(config: EvaluationConfig, reason: str) -> EvaluationConfig:
    doubt = f"the score is of what release 0.5.0 chose, and may be wrong: {reason}"
    return replace(config, doubt=doubt)
