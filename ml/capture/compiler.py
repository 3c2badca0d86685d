"""The compiler's driver: takes a `TrainingConfig` through the stages in `solvent.ml.capture.stages` to a bundle."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from solvent.ml.capture.config import TrainingConfig
from solvent.ml.capture.frontends.library_versions import naming_untested_versions
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.capture.host.frame_stack import with_large_frame_stack
from solvent.ml.capture.host.garbage import collecting_only_new_objects
from solvent.ml.capture.host.saved_objects import restoring_on_error
from solvent.ml.capture.stages.compare import compare_with_pytorch
from solvent.ml.capture.stages.describe import describe_task
from solvent.ml.capture.stages.hash import hash_task
from solvent.ml.capture.stages.passes import run_passes
from solvent.ml.capture.stages.prepare import bind_step, list_step_objects, preparing
from solvent.ml.capture.stages.trace import noting_checkpointing, trace_step
from solvent.ml.capture.stages.write import write_bundle
from solvent.ml.capture.validate.comparison import DifferentTraining
from solvent.ml.training.bundle import (
    Bundle,
    BundleRecord,
)
from solvent.ml.training.program_limit import ProgramLimit, get_program_limit, limiting_programs
from solvent.ml.turns import taking_turn


@taking_turn()
@naming_untested_versions()
@collecting_only_new_objects()
@with_large_frame_stack
def compile_task(
    config: TrainingConfig,
    folder: Path,
    shards: int = 1,
    *,
    caches_weights: bool = False,
    may_compare: Callable[[BundleRecord], bool] = lambda _: True,
) -> Bundle:
    """Compile a training into ``folder``, optionally as one of several ``shards`` that split each batch.

    The user's objects keep their state and dtypes. A model on the meta device gives a bundle that can only be priced.
    Raises `SolventError`.

    :param caches_weights: write large weights into this machine's cache of weights, and only list them in the folder.
    :param may_compare: is asked before the comparison. If it says no, the bundle has the cheapest form of the program,
        which nothing has confirmed, so it may only be priced.
    """
    config = _within_limit(config, ProgramLimit.SHARDS if shards > 1 else get_program_limit())
    while True:  # see `solvent.ml.capture.batches.plain_numbers`
        try:
            with restoring_on_error(list_step_objects(config)):
                return _run_stages(config, folder, shards, caches_weights, may_compare)
        except (UnsupportedOperator, DifferentTraining) as refusal:
            if config.fix_numbers is None:
                raise
            config = config.fix_numbers(config, refusal)


def _within_limit(config: TrainingConfig, limit: ProgramLimit) -> TrainingConfig:
    """Arrange a training's batches again if that was done before its limit was known. Raises `TooManyShapes`."""
    if config.arrangement is None or config.arrangement.is_within(limit):
        return config
    assert config.rearrange is not None
    with limiting_programs(limit):
        return config.rearrange(config)


def _run_stages(
    config: TrainingConfig, folder: Path, shards: int, caches_weights: bool, may_compare: Callable[[BundleRecord], bool]
) -> Bundle:
    # 1. Prepare. In this block the model is float32, on the CPU, and without the layers that run locally.
    with preparing(config, shards) as compilation:
        with noting_checkpointing(compilation):
            bind_step(compilation)

            # 2. Trace. For each shape, the step becomes an ATen graph, which is lowered to Solvent's operators.
            trace_step(compilation)

        # 3. Passes. They rewrite the programs, and add cheaper forms of the training program.
        run_passes(compilation)

        # 4. Hash. From here on the task can be priced, which `may_compare` may do before the slow comparison.
        hash_task(compilation, caches_weights)

        # 5. Compare. A training that differs from PyTorch's is refused.
        compare_with_pytorch(compilation, may_compare)

        # 6. Describe. The notes are shown with the price.
        describe_task(compilation)

    # 7. Write. This needs the model as the user has it, to see how it is saved and loaded.
    return write_bundle(compilation, folder, caches_weights)
