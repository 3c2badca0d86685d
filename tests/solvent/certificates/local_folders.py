"""Tiny tasks that run without a chain, their certified folders, and a publisher that forges those."""

from __future__ import annotations

import json
from base64 import b64encode
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from click.testing import CliRunner, Result

from solvent.bench.market.harness.tasks import build_task
from solvent.certificates.evidence import LocalEvidence, LocalTask
from solvent.certificates.records import verify_evidence
from solvent.certificates.statement import LOCAL_PREDICATE_TYPE, MODEL_FILE, build_claims
from solvent.cli.verify import command
from solvent.ml.backend.inputs.start_state import with_init
from solvent.ml.local.folders import LocalResult, build_local_spec, write_local_folder
from solvent.ml.training.bundle import Bundle, BundleRecord, ModelTensor, save_bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.replay import StepRunner, replay
from solvent.ml.training.tensors import Tensors
from solvent.runtime.codec import encode
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.tasks.spec import first_segment, segment_count, segment_job
from tests.solvent.certificates.chains import PLAN, edit_statement, rewrite_digests
from tests.solvent.certificates.own_chain import edit_header


class LocalRun(NamedTuple):
    """A lineage, the oldest task first, and the state at each checkpoint of its last task."""

    lineage: list[LocalResult]
    states: list[Tensors]

    @property
    def task(self) -> LocalTask:
        return self.lineage[-1].task

    def certify(self, folder: Path, include_data: bool = True) -> Path:
        write_local_folder(self.lineage, self.states[-1], folder, include_data)
        return folder


def run_local(
    folder: Path,
    start: Tensors | None = None,
    after: LocalRun | None = None,
    is_private: bool = False,
    train: bytes = b"",
) -> LocalRun:
    """Compile 8 steps into a folder, and run them from the seed, from ``start``, or ``after`` another run.

    :param train: Other step programs than the harness's one, in their stored form.
    """
    tiny = build_task(PLAN, start or {})
    data = tiny.spec.data
    programs = (train or encode(tiny.program.program), encode(tiny.init_program.program), b"")
    sizes = (1, data.root, data.sample_count, 0, data.fields, data.batch_size, tiny.spec.steps)
    record = BundleRecord(*programs, *sizes, tiny.spec.scalar_names, (ModelTensor("w", "w"),))
    save_bundle(folder, record, tiny.inputs.fields, {}, tiny.scalars_blob, start)
    bundle = with_init(Bundle.open(folder), b"") if after else Bundle.open(folder)
    spec = build_local_spec(bundle, 7, bytes(32), PLAN.interval, after.task if after else None)

    state = after.states[-1] if after else start or {}
    states = [state] if after else []
    for segment in range(first_segment(spec), segment_count(spec)):
        job = segment_job(spec, [b""] * segment_count(spec), segment)
        state = replay(StepRunner(bundle.programs if segment else tiny.init_program, job, tiny.inputs), job, state)
        states.append(state)
    task = LocalTask(spec, tuple(map(compute_state_root, states)), is_private)
    return LocalRun([*(after.lineage if after else ()), LocalResult(task, bundle)], states)


def forge_local(folder: Path, evidence: LocalEvidence) -> None:
    """Make this a folder's evidence, and mend the claims, the weights' metadata and the digests as far as possible."""
    claims: dict[str, Any] = {}
    with suppress(SolventError, IndexError):  # the reader fails in the same place
        claims = build_claims(verify_evidence(evidence))
        named = {"solvent.task": claims["tasks"][0]["id"], "solvent.root": claims["tasks"][0]["root"]}

        def rename(header: Any) -> Any:
            header["__metadata__"].pop("solvent.genesis", None)
            header["__metadata__"].update(named)
            return header

        edit_header(folder / MODEL_FILE, rename)
    predicate = {**claims, "evidence": b64encode(encode(evidence)).decode()}
    edit_statement(folder, lambda document: document.update(predicateType=LOCAL_PREDICATE_TYPE, predicate=predicate))
    rewrite_digests(folder)


def run_verify(folder: Path, *options: object) -> Result:
    return CliRunner().invoke(command, [str(folder), *map(str, options)], catch_exceptions=False)


def read_verdict(folder: Path, *options: object) -> dict[str, Any]:
    """Return the JSON of ``solvent verify``, which must agree with its exit code."""
    result = run_verify(folder, "--json", *options)
    document: dict[str, Any] = json.loads(result.stdout)
    assert result.exit_code == {"verified": 0, "unconfirmed": 3, "failed": 1, "unchecked": 4}[document["verdict"]]
    assert document["ok"] == (result.exit_code == 0)
    return document
