"""A verifier of the last release passes every segment that this build's solver trains, on the stand-in or the CPU.

The release is not compiled here, so it replays with its NumPy kernels.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import load_file

from solvent.bench.kernels.gpu_dispute import SEGMENTS, SOLVER_FAULTS, require_audited_and_paid
from solvent.cli.demo.default_scenario import make_terms, submit
from solvent.cli.demo.environment import SOLVER, VERIFIER, DemoEnvironment
from solvent.cli.output import Printer
from solvent.cli.processes import ChildProcesses
from solvent.ml.submitter.tasks.results import fetch_result
from solvent.ml.submitter.tasks.snapshots import follow
from solvent.ml.submitter.tasks.task_files import capture
from solvent.runtime.pallets import tasks, workers
from tests.compat.builds import Build, worker_arguments
from tests.gpu.stand_in import StandIn
from tests.support.node import running_node
from tests.support.sealed import LAST_RELEASE, unpack_release

STEPS = 2
TASK = """
import numpy as np
from torch import nn, optim

from solvent.bench.kernels.gpu_task import loss
from solvent.bench.training.architectures import Gpt

BATCH_SIZE, STEPS = 1, {steps}
WORDS, LENGTH = 1030, 260  # long rows for the loss's softmax, and two blocks of rows for attention

def DATA():
    tokens = np.random.default_rng(0).integers(0, WORDS, (4, LENGTH + 1), dtype=np.int32)
    return {{"tokens": tokens[:, :-1].copy(), "next": tokens[:, 1:].copy()}}

def build():
    model = Gpt(WORDS, LENGTH, 16, layers=1, head=8)
    for table in (model.token, model.place):
        nn.init.normal_(table.weight, std={scale})
    for name, parameter in model.named_parameters():
        if name.endswith("bias"):
            nn.init.zeros_(parameter)
    return model, loss, optim.AdamW(model.parameters(), lr={scale} / 100)
"""
SCALES = {"ordinary": 0.1, "subnormal": 1e-41}
"""The size of the embeddings. Without biases, the activations have about that size too, and so do the updates."""


@pytest.mark.thorough
@pytest.mark.parametrize(("values", "device"), [("ordinary", "cuda"), ("subnormal", "cuda"), ("subnormal", "cpu")])
def test_a_released_verifier_passes_every_segment_of_a_transformer(
    values: str, device: str, gpu: StandIn, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in gpu.environment().items():
        monkeypatch.setenv(name, value)
    release = Build(unpack_release(LAST_RELEASE, tmp_path / "release"))
    assert release.read_version() == LAST_RELEASE
    file = tmp_path / "task.py"
    file.write_text(TASK.format(steps=STEPS, scale=SCALES[values]))
    bundle = capture(file, tmp_path / "bundle")
    with running_node(tmp_path / "chain") as (_, client), ChildProcesses(tmp_path / "logs") as processes:
        chain = DemoEnvironment(tmp_path, tmp_path, Printer(quiet=True), processes, url=client.url)
        release.start(processes, "verifier", *worker_arguments("verifier", client.url, tmp_path), "--speed", 0)
        chain.start_worker("solver", "solver", SOLVER, "--device", device, "--speed", "0")
        for suri, role in ((SOLVER, workers.SOLVER), (VERIFIER, workers.VERIFIER)):
            chain.wait_for_worker(client, suri, role, processes.children[role])
        graph_launches = gpu.graph_launches
        # A sample of all segments, since a full audit needs a verifier that supports runtime version 8.
        terms = make_terms(bundle, audits=SEGMENTS, segments=SEGMENTS)
        task_id, _, _ = submit(client, bundle, terms, tasks.Options(recompute=True))
        for snapshot in follow(client, task_id, timeout=600):
            assert snapshot.task.status != "disputed", processes.children["verifier"].tail()
        require_audited_and_paid(client, task_id)
        fetch_result(client, task_id, bundle, tmp_path / "model.safetensors")
        assert not [record for event in SOLVER_FAULTS for record in chain.events("solver", event)]
    assert (gpu.graph_launches - graph_launches >= STEPS) == (device == "cuda")
    sizes = np.abs(load_file(tmp_path / "model.safetensors")["token.weight"])
    subnormal_share = np.mean((sizes > 0) & (sizes < np.finfo(np.float32).tiny))
    assert (subnormal_share > 0.9) == (values == "subnormal")
