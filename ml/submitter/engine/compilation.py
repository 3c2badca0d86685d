"""Compiling the source of a new run into the run's folder, in a form that its network can train."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.client import Client
from solvent.ml import training
from solvent.ml.submitter.engine.builder import Compile
from solvent.ml.submitter.engine.cache_limit import prune_weights, read_limit
from solvent.ml.submitter.inputs import shuffled_loaders
from solvent.ml.submitter.inputs.start_state import without_configuration
from solvent.ml.submitter.pricing.offer import drop_reports_if_needed, widen_if_needed
from solvent.ml.submitter.request import Request
from solvent.ml.submitter.retry import log, patiently
from solvent.ml.submitter.tasks.task_files import compile_into, settle_folder

if TYPE_CHECKING:
    from solvent.ml.capture.config import TrainingConfig
    from solvent.ml.submitter.tasks.task_files import Source
    from solvent.ml.training.bundle import Bundle


def make_compiler(
    client: Client,
    request: Request,
    source: Source | TrainingConfig | Compile,
    steps: int | None,
    batch_size: int | None,
) -> Compile:
    """Return the function that compiles the bundles of a new run. The arguments are those of `Run.create`."""

    def compile_source(folder: Path, shards: int, overrides: Sequence[str]) -> Bundle:
        if callable(source):
            return source(folder, shards, overrides)
        bundle = compile_into(source, request.hosting.reach, steps, batch_size, folder, shards, overrides)
        if not isinstance(source, str | Path | training.bundle.Bundle):  # release 0.2.0 had no `TrainingConfig`
            return bundle
        # This returns another bundle only if the request continues a task of release 0.2.0.
        recompile = shuffled_loaders.plan_recompile(source, steps, batch_size, *overrides)
        return patiently(client, partial(shuffled_loaders.match_base, client, request.start, bundle, recompile, folder))

    def compile_for_network(folder: Path, shards: int, overrides: Sequence[str]) -> Bundle:
        cache_limit = read_limit()  # an invalid limit is reported before the long compilation
        compiled = compile_source(folder, shards, overrides)
        compiled.require_weights()
        if not compiled.is_whole:  # no refusal: one machine may pay, and the one with the secret fetch the result
            log(f"Warning: {compiled.describe_missing_secret()}. Until then, this machine cannot use the result.")

        bundle = widen_if_needed(compiled, request)
        bundle = patiently(client, partial(drop_reports_if_needed, client, bundle, request))
        if request.readers:
            bundle = without_configuration(bundle)
        if compiled.folder == folder:
            settle_folder(compiled, bundle)  # this also moves the weights into the cache
            prune_weights(cache_limit)
        return bundle

    return compile_for_network
