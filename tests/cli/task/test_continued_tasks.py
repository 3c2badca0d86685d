"""``--continue``: which steps a submission does, what is refused, and that the parts end where the whole would."""

from __future__ import annotations

import json
from contextlib import nullcontext
from pathlib import Path
from typing import Any, cast

import click
import numpy as np
import pytest
from click.testing import CliRunner

from solvent.bench.market.shard_faults import TurnTakingClient
from solvent.cli.task.main import command
from solvent.cli.task.options import in_options
from solvent.cli.task.report import describe_part
from solvent.client import Client
from solvent.ml.backend.inputs.start_state import Start
from solvent.ml.submitter.errors import IncompatibleStart
from solvent.ml.submitter.inputs.schedule_parts import choose_part
from solvent.ml.submitter.inputs.start_state import choose_start
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.tensor_files import encode_tensors
from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import proofs, tasks
from solvent.runtime.pallets.tasks import compute_task_id
from solvent.runtime.trees import hash_tagged
from solvent.runtime.vm.check import decode_program
from tests.cli.task.commands import SOURCE, fetch_checkpoint, settle
from tests.scenarios.market import SUBMITTER, Market
from tests.support.web import serve_files, serving


@pytest.fixture(scope="module")
def bundle(tmp_path_factory: pytest.TempPathFactory) -> Bundle:
    folder = tmp_path_factory.mktemp("stacking")
    (folder / "model.py").write_text(SOURCE)
    return capture(folder / "model.py", folder / "out")


def with_another_state(bundle: Bundle) -> Bundle:
    """The same model with an optimizer that calls an average otherwise."""
    program = decode_program(bundle.record.train)
    inputs, state = (
        tuple(replace(one, name="mean.0.bias_") if one.name == "mean.0.bias" else one for one in entries)
        for entries in (program.inputs, program.state)
    )
    return Bundle(bundle.folder, replace(bundle.record, train=encode(replace(program, inputs=inputs, state=state))))


@pytest.fixture(scope="module")
def market(tmp_path_factory: pytest.TempPathFactory) -> Market:
    market = Market(tmp_path_factory.mktemp("market"))
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    return market


@pytest.mark.extended
def test_a_file_in_parts_ends_in_the_state_of_one_task(market: Market, bundle: Bundle) -> None:
    client = cast(Client, market.chain)
    first = settle(market, bundle, Start(until=4))
    base = compute_task_id(first.spec)
    second = settle(market, bundle, Start(continues=base), seed_of_weights=None)
    spec = second.spec
    assert (spec.base, spec.first_step, spec.steps, spec.seed) == (base, 4, 2, first.spec.seed)
    assert "steps 4 to 6 of a schedule of 6" in describe_part(bundle, spec)
    assert (
        second.final_root == settle(market, bundle, Start(), first.spec.data.order_seed).final_root != first.final_root
    )

    last = compute_task_id(spec)
    over = choose_part(client, bundle, Start(continues=last))
    assert over == (last, second.final_root, 0, 6, None), "the schedule is over: it begins anew"

    with pytest.raises(IncompatibleStart, match=r"'mean.0.bias' is missing here, and f32\[4\] there"):
        choose_start(client, with_another_state(bundle), Start(continues=last))


@pytest.mark.extended
def test_a_model_is_fine_tuned_with_another_head_and_a_fresh_optimizer(
    market: Market, bundle: Bundle, tmp_path: Path
) -> None:
    (tmp_path / "model.py").write_text(SOURCE.replace("nn.Linear(4, 3)", "nn.Linear(4, 5)"))
    other, client = capture(tmp_path / "model.py", tmp_path / "out"), cast(Client, market.chain)
    first = settle(market, bundle, Start(until=2))
    base = compute_task_id(first.spec)
    with pytest.raises(IncompatibleStart, match=r"'mean.3.bias' is f32\[5\] here, and f32\[3\] there"):
        choose_start(client, other, Start(continues=base))
    tuned = settle(market, other, Start(fine_tunes=base))
    proof = market.chain.read(proofs.PROOFS, compute_task_id(tuned.spec))
    begun = fetch_checkpoint(market, proof, tuned, 0)
    before = market.final_state(base)
    assert all((begun[f"model.0.{one}"] == before[f"model.0.{one}"]).all() for one in ("weight", "bias"))
    assert begun["model.3.weight"].shape == (5, 4)
    assert begun["model.3.weight"].any()
    assert before["mean.0.weight"].any()
    assert not begun["mean.0.weight"].any(), "the optimizer begins afresh"
    (audit,) = market.chain.read(proofs.AUDITS, compute_task_id(tuned.spec)).audits
    assert audit.segments[0] == 0
    text = describe_part(choose_start(client, other, Start(fine_tunes=base)), tuned.spec)
    assert text.endswith("at random: 3.bias, 3.weight.")


@pytest.mark.extended
def test_a_state_that_nodes_have_lost_is_submitted_by_its_url(
    market: Market, bundle: Bundle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    base = compute_task_id(settle(market, bundle, Start(until=2)).spec)
    state = encode_tensors(market.final_state(base))
    monkeypatch.setattr(market.chain, "blobs", {})
    monkeypatch.setattr("solvent.cli.task.submit.Client", lambda url: TurnTakingClient(market.chain))
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    submission = ["submit", str(bundle.folder), "--from", SUBMITTER, "--yes", "--json"]
    stacked = [*submission, "--continue", base.hex()]
    lost = CliRunner().invoke(command, stacked)
    assert "host that, and name its URL in --start-url" in str(lost.exception)
    with serving(serve_files({"/state": state, "/other": state[:-1] + b"?"})) as site:
        hosted = [*stacked, "--allow-url", site.url, "--start-url", site.url + "state"]
        refused = CliRunner().invoke(command, [*hosted, "--start-url", site.url + "other"])
        assert "the file holds state" in str(refused.exception)
        result = CliRunner().invoke(command, hosted)
    assert result.exit_code == 0, result.output + str(result.exception)
    name = bytes.fromhex(json.loads(result.output)["task"][2:])
    spec = market.task(name).spec
    assert market.chain.read(tasks.LOCATIONS, name) == (tasks.Location(spec.start, site.url + "state"),)
    assert market.chain.blobs.keys() == {spec.data_blob, spec.scalars_blob}, "the state was not uploaded"
    market.chain.chain.submit(SUBMITTER, tasks.Cancel(name))  # its server is gone
    fresh = CliRunner().invoke(command, [*submission, "--start-url", site.url + "state"])
    assert "--start-url needs --continue or --fine-tune" in fresh.output


def run(*arguments: object) -> Any:
    result = CliRunner().invoke(command, ["run", *map(str, arguments), "--json"])
    assert result.exit_code == 0, result.output
    return json.loads(result.output)


@pytest.mark.extended
def test_a_run_that_continues_from_its_state_ends_where_one_run_would(bundle: Bundle, tmp_path: Path) -> None:
    state = tmp_path / "state.safetensors"
    half = run(bundle.folder, "--until", 3, "--state", state)
    rest = run(bundle.folder, "--continue", state, "--first-step", 3)
    assert half["steps"] == rest["steps"] == 3
    assert rest["root"] == run(bundle.folder)["root"] != half["root"]


@pytest.mark.extended
def test_a_local_run_starts_from_a_task_or_a_state_and_ends_where_the_next_task_would(
    market: Market, bundle: Bundle, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("solvent.ml.submitter.inputs.local_start.Client", lambda url: nullcontext(market.chain))
    base, state = compute_task_id(settle(market, bundle, Start(until=4)).spec), tmp_path / "state"
    state.write_bytes(encode_tensors(market.final_state(base)))
    order = hash_tagged(b"solvent:local", (5).to_bytes(8, "little"))  # of the samples, in a run with --seed 5
    tuned = settle(market, bundle, Start(fine_tunes=base), order)
    for before in (base.hex(), state):
        assert run(bundle.folder, "--fine-tune", before, "--seed", 5)["root"] == "0x" + tuned.final_root.hex()
    rest = run(bundle.folder, "--continue", base.hex())
    assert rest["steps"] == 2, "it goes on where the task stopped"
    assert rest == run(bundle.folder, "--continue", state, "--first-step", 4)

    strange = tmp_path / "strange"
    strange.write_bytes(encode_tensors({"x": np.zeros(3, np.float32)}))
    for option, reason in (
        ("--continue", "'mean.0.bias' is f32[4] here, and missing there"),
        ("--fine-tune", "no weight"),
    ):
        refused = CliRunner().invoke(command, ["run", str(bundle.folder), option, str(strange)])
        assert isinstance(refused.exception, IncompatibleStart)
        assert reason in str(refused.exception)


@pytest.mark.extended
def test_steps_outside_the_schedule_are_refused(bundle: Bundle) -> None:
    nobody = cast(Client, None)
    for wrong in ({"first_step": 2}, {"until": 7}):
        with pytest.raises(click.UsageError), in_options():
            choose_part(nobody, bundle, Start(**wrong))
