"""Today's workers, whose kernels take shortcuts, and those of the last release audit every segment of each other."""

from __future__ import annotations

import platform
import sys
from contextlib import chdir
from pathlib import Path

import pytest

from solvent.cli.processes import ANY_RPC_PORT, NODE, Child, ChildProcesses
from solvent.client import Client
from solvent.ml.exact.cuda.code_cache import cached
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.workers import SOLVER, VERIFIER
from tests.compat.builds import CURRENT, Build, are_workers_ready, wait_for, worker_arguments
from tests.support.sealed import ALL_COMMITS, LAST_RELEASE, unpack_release

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(1800), pytest.mark.usefixtures("sealed_only")]


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Build:
    """The release with its own C kernels. They take minutes to compile, and so are cached."""
    build = Build(unpack_release(LAST_RELEASE, tmp_path_factory.mktemp("release") / "sources"))
    library = build.sources / "ml/exact/_kernels.abi3.so"

    def compile_kernels() -> bytes:
        with chdir(build.sources):
            build.python("setup.py", "build_ext", "--inplace")
        return library.read_bytes()

    library.write_bytes(cached((ALL_COMMITS[LAST_RELEASE], platform.platform()), compile_kernels))
    loaded = build.python("-c", "from solvent.ml.exact.kernels import _kernels; print(_kernels.__file__)")
    assert library.samefile(loaded.strip())
    return build


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("llama")
    with chdir(folder):
        CURRENT.solvent("task", "compile", Path(__file__).with_name("audited_llama.py"), "--out", "bundle")
    return folder / "bundle"


@pytest.mark.parametrize(("old_role", "new_role"), [(VERIFIER, SOLVER), (SOLVER, VERIFIER)])
def test_a_transformer_passes_an_audit_of_every_segment_across_releases(
    release: Build, bundle: Path, old_role: str, new_role: str, tmp_path: Path
) -> None:
    with ChildProcesses(tmp_path / "logs") as processes:
        url = CURRENT.start(processes, NODE, "dev", "--base-path", tmp_path / "chain", *ANY_RPC_PORT).wait_for_url()
        release.start(processes, old_role, *worker_arguments(old_role, url, tmp_path))
        command = [sys.executable, "-m", "tests.compat.logged_shortcuts", *worker_arguments(new_role, url, tmp_path)]
        new_worker = processes.children[new_role] = Child(new_role, command, processes.log_of(new_role))
        with Client(url) as client:
            wait_for(processes, lambda: are_workers_ready(client))
            # A sample of both segments, since a full audit needs workers that support runtime version 8.
            task_id = CURRENT.submit(bundle, url, "--audits", 2, "--checkpoint-interval", 2, "--seed", 1)

            def find_verdict() -> proofs.Audit | None:
                assert not client.read(tasks.TASKS, task_id).slashes
                board = client.read(proofs.AUDITS, task_id)
                return next((audit for audit in board.audits if audit.segments), None) if board else None

            audit = wait_for(processes, find_verdict)
            assert (audit.segments, audit.failed) == ((0, 1, 2), ())
            wait_for(processes, lambda: client.read(tasks.TASKS, task_id).status in tasks.OVER)
            task = client.read(tasks.TASKS, task_id)

    assert (task.status, task.attempt, task.slashes) == ("settled", 1, ())
    assert {SOLVER, VERIFIER} <= {payment.role for payment in task.payments}
    log = new_worker.tail(1000)
    for step in range(task.spec.steps):
        assert f"step {step} took bfloat16 in place, fused attention, skipped rows" in log
