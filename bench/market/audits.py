"""``solvent bench audit``: the wall time of an audit whose segments are replayed one at a time, and side by side.

A solver trains a small GPT on an in-process market. The workers' own `Auditor` then replays all segments of its proof,
in each way in turn, so that all meet the same conditions. Their witnesses must agree. The time includes checking and
keeping the start states, but no network.
"""

from __future__ import annotations

import sys
import time
from contextlib import ExitStack
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from solvent.bench.market.harness.in_process import SUBMITTER, InProcessMarket
from solvent.bench.market.harness.ledger import LedgerConnection
from solvent.bench.market.harness.market import BALANCE
from solvent.bench.market.harness.tasks import TaskTerms, TinyTask, build_task
from solvent.bench.report import Progress, Report, Table, silent
from solvent.bench.training.architectures import find_architecture
from solvent.bench.training.local_cluster import start_cluster
from solvent.bench.training.roles import BenchFailed
from solvent.ml.capture.init.distributions import Normal
from solvent.ml.capture.trace.standard_step import NO_EVALUATION, capture_task
from solvent.ml.training.datasets.data import data_root_of
from solvent.ml.training.replay import Inputs
from solvent.ml.training.tensor_files import encode_tensors
from solvent.ml.workers.auditor import Auditor
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.resources.compute import Compute
from solvent.ml.workers.service.jobs import ThreadedJobs
from solvent.runtime import codec
from solvent.runtime.commitments import tensor_root
from solvent.runtime.pallets import proofs
from solvent.runtime.releases.versions import newest_version
from solvent.runtime.vm.job import DataSource

MODEL = "GPT 4x128, 128 tokens"
SEGMENTS = 4
SEGMENT_STEPS = 8
CORES = 2
ROUNDS = 3
SOLVER = "//Solver"
VERIFIER = "//Verifier"


class Way(NamedTuple):
    """How a verifier is set up: its ``--jobs``, its ``--threads``, and its cluster."""

    title: str
    jobs: int = 1
    threads: int = 1
    cluster: Compute | None = None


def run(quick: bool = False, progress: Progress = silent) -> Report:
    """Audit one proof in each way, for `ROUNDS` rounds. The cluster is left out if Dask is not installed."""
    ways = [
        Way("one at a time"),
        Way(f"one at a time, {CORES} threads", threads=CORES),
        Way(f"side by side, {CORES} jobs", jobs=CORES),
    ]
    remarks = []
    with TemporaryDirectory(prefix="solvent-audit-") as name, ExitStack() as stack:
        folder = Path(name)
        progress("training")
        balances = dict.fromkeys((SUBMITTER, SOLVER, VERIFIER), BALANCE)
        market = InProcessMarket(folder, LedgerConnection(balances, rules=newest_version()))
        task_id = _train(market, _build_task(2 if quick else SEGMENT_STEPS))
        if find_spec("distributed") is None:
            remarks.append("Dask is not installed, so no cluster was measured: install the `cluster` extra.")
        else:
            progress(f"starting {CORES} Dask workers")
            cluster = stack.enter_context(start_cluster(folder, CORES))
            ways.append(Way(f"one at a time, {CORES} Dask workers", cluster=cluster))
            ways.append(Way(f"side by side, {CORES} Dask workers", jobs=CORES, cluster=cluster))
        seconds = _measure(market, task_id, ways, 1 if quick else ROUNDS, progress)

    speedups = {}
    rows = []
    for title, own in seconds.items():
        ratios = speedups[title] = [first / other for first, other in zip(seconds[ways[0].title], own, strict=True)]
        rows.append((title, f"{median(own):.2f}", f"{median(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}"))
    columns = ("replays", ">seconds", ">speed-up", ">range")
    table = Table(f"Wall time of an audit of {SEGMENTS} segments of {MODEL}", columns, tuple(rows))
    return Report("audit", {"wall_seconds": seconds, "speedups": speedups}, (table,), tuple(remarks))


def _build_task(segment_steps: int) -> TinyTask:
    architecture = find_architecture(MODEL)
    model = architecture.build()
    data = architecture.data()
    terms = TaskTerms(
        segments=SEGMENTS,
        interval=segment_steps,
        audits=SEGMENTS,
        price_limit=InProcessMarket.price,
        training_blocks=10_000,
    )
    captured = capture_task(
        model,
        architecture.loss,
        architecture.optimizer(model),
        data.layout,
        batch_size=architecture.batch,
        steps=SEGMENTS * segment_steps,
        initial={name: Normal(0.0, 0.02) for name, _ in model.named_parameters()},
        evaluation_batch=NO_EVALUATION,
    )
    train, init, _ = captured.check()
    scalars = captured.scalars.astype("<f4")
    scalars_root = tensor_root(scalars.tobytes())
    data_root = data_root_of(data.fields, data.layout)
    spec = codec.replace(
        build_task(terms, {}).spec,
        program=train.root,
        init_program=init.root,
        data=DataSource(data_root, len(data), data.layout, bytes(32), architecture.batch),
        data_blob=tensor_root(encode_tensors(data.fields)),
        scalar_names=captured.scalar_names,
        scalars_root=scalars_root,
        scalars_blob=scalars_root,
    )
    return TinyTask(spec, train, init, Inputs(data.fields, scalars))


def _train(market: InProcessMarket[LedgerConnection], task: TinyTask) -> bytes:
    """Have a task proved, with all its states on the node, and return its id."""
    market.solver(SOLVER).uploader.at_once = sys.maxsize
    market.verifier(VERIFIER)
    task_id = market.submit(task)
    market.run(lambda: market.chain.read(proofs.PROOFS, task_id) is not None)
    return task_id


def _measure(
    market: InProcessMarket[LedgerConnection], task_id: bytes, ways: list[Way], rounds: int, progress: Progress
) -> dict[str, list[float]]:
    """Return the seconds of each way in each round. Raises `BenchFailed` if any two find other roots."""
    proved = ProvedTask(task_id, market.task(task_id), market.chain.read(proofs.PROOFS, task_id))
    segments = range(1, SEGMENTS + 1)
    seconds: dict[str, list[float]] = {way.title: [] for way in ways}
    witnesses = set()
    for number in range(rounds):
        for way in ways:
            session = market.session(VERIFIER, "verifier")
            folder = market.folder / f"{way.title} {number}"  # without the results of another audit
            jobs = ThreadedJobs(way.jobs, session.log)
            auditor = Auditor(replace(session, folder=folder, jobs=jobs, threads=way.threads, cluster=way.cluster))
            auditor.prepare(task_id, proved.spec)
            auditor.holds(proved, 0)  # the initialisation always comes first, and alone
            began = time.perf_counter()
            with auditor.side_by_side(proved, segments) as replays:
                for segment in segments:
                    replays.wait_for(segment)
                    if not auditor.holds(proved, segment):
                        raise BenchFailed(f"{way.title}: segment {segment} did not end in the solver's checkpoint")
            seconds[way.title].append(time.perf_counter() - began)
            witnesses.add(auditor.roots(proved, segments))
            if len(witnesses) > 1:
                raise BenchFailed(f"{way.title}: the witness is not that of one replay at a time")
            if way.cluster is not None and way.cluster.allocation(task_id).count_slots(1) < CORES:
                raise BenchFailed(f"{way.title}: the cluster failed, or has lost a worker")
            progress(f"{way.title}: {seconds[way.title][-1]:.1f} s")
    return seconds
