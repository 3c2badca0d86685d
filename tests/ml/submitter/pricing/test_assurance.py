"""Choosing assurance: `--value` and `--assurance full` on a node whose solver and verifier are processes."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from solvent.amounts import show_amount
from solvent.cli.root import solvent
from solvent.ml.submitter import Request, Submitter
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.submitter.tasks.task_files import capture
from solvent.ml.training.bundle import Bundle
from solvent.runtime.codec import encode
from solvent.runtime.crypto import to_ss58
from solvent.runtime.pallets import tasks, workers
from solvent.runtime.parameters import TOKEN
from tests.support.chain import account
from tests.support.submitting import fetch_model, list_task_ids, price_task
from tests.support.task_sources import NOTEBOOK_TASK

HUNDRED = {"checkpoint_interval": 2, "price_limit": 10**7}
"""Terms at which the task has a hundred segments, and costs a few tokens."""


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("file") / "model.py"
    path.write_text(NOTEBOOK_TASK.replace("10, 60", "10, 200"))
    return path


@pytest.fixture(scope="module")
def bundle(file: Path) -> Bundle:
    return capture(file, file.parent / "out")


def run(url: str, *arguments: object) -> Result:
    return CliRunner().invoke(solvent, [*map(str, arguments), "--url", url], catch_exceptions=False)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"assurance": "all"}, "must be sampled or full"),
        ({"value": 0}, "must be above 0"),
        ({"value": -1}, "must be above 0"),
        ({"value": "much"}, "must be an amount in SOLV"),
        ({"value": float("inf")}, "must be an amount in SOLV"),
        ({"value": 5, "mode": "tolerant"}, "`value` needs `mode=exact`"),
        ({"assurance": "full", "mode": "tolerant"}, "`assurance=full` needs `mode=exact`"),
    ],
)
def test_an_impossible_request_is_refused_by_name(fields: dict[str, object], words: str) -> None:
    with pytest.raises(InvalidRequest, match=words):
        Request(**fields)


@pytest.mark.story
def test_a_higher_value_buys_more_stake_then_more_audits_and_a_full_audit_needs_least(
    me: Submitter, bundle: Bundle
) -> None:
    sampled = {"assurance": "sampled", **HUNDRED}
    plain = price_task(me, bundle, Request(**sampled))
    least = plain.assurance.deterred / TOKEN
    offers = [price_task(me, bundle, Request(value=least * times, **sampled)) for times in (10, 200)]
    offers.append(price_task(me, bundle, Request(value=least * 1_000, **HUNDRED)))
    for offer, times in zip(offers, (10, 200, 1_000), strict=True):
        assert offer.assurance.deterred >= Request(value=least * times).deterred
    staked, audited, full = offers
    assert (staked.estimate.escrow, staked.spec.audits) == (plain.estimate.escrow, 3)
    assert (audited.spec.audits > 3, audited.assurance.level, full.assurance.level) == (True, "sampled", "full")
    with pytest.raises(InvalidRequest, match="needs a stake of"):
        price_task(me, bundle, Request(value=least * 200, audits=audited.spec.audits - 1, **HUNDRED))
    encoded = (encode(full.spec), bundle.record.train, bundle.record.init, encode(full.options))
    answer = me.client.call("tasks_estimate", *("0x" + one.hex() for one in encoded))
    assert answer["escrow"] == str(full.estimate.escrow)
    assert int(answer["assurance"]["detection"]) == full.guarantee.honest_detection
    # The RPC's figure assumes honest verifiers, as it did in 0.4.0. Its text has the one that allows for collusion.
    assert int(answer["assurance"]["deterred"]) > full.assurance.deterred
    assert f"only {show_amount(full.assurance.deterred, 'down')} is deterred" in answer["assurance"]["text"]


@pytest.mark.story
@pytest.mark.parametrize("limit", [10**5, 10**8], ids=["the price", "the bonds"])
def test_a_value_that_nobody_could_stake_for_is_refused_with_what_works(
    me: Submitter, bundle: Bundle, limit: int
) -> None:
    bond = me.client.read(workers.WORKERS, (account("//Solver"), "solver")).bond // TOKEN
    value = bond // 10 if limit == 10**5 else bond
    with pytest.raises(InvalidRequest, match=r"`value` .* needs a stake of") as refusal:
        price_task(me, bundle, Request(value=value, price_limit=limit))
    lower = re.search(r"Lower `value` to ([\d,.]+) SOLV", str(refusal.value))[1].replace(",", "")
    assert price_task(me, bundle, Request(value=lower, price_limit=limit)).estimate.solver_lock <= bond * TOKEN
    if raised := re.search(r"`price_limit=(\d+)`", str(refusal.value)):
        assert (
            price_task(me, bundle, Request(value=value, price_limit=int(raised[1]))).assurance.deterred >= value * TOKEN
        )
    assert bool(raised) == (limit == 10**5)


@pytest.mark.story
@pytest.mark.parametrize(
    ("options", "words"),
    [
        (("--value", "100000"), "--value 100,000 SOLV needs a stake of"),
        (("--assurance", "full", "--verifiers", "500"), "--verifiers is 500; it must be at most 8"),
        (("--mode", "tolerant", "--tau-max", "1"), "--tau-max is 1; it must be at most 0.5 on this network"),
    ],
    ids=["value", "verifiers", "tolerance"],
)
def test_a_large_number_is_refused_for_its_true_cause(
    me: Submitter, url: str, bundle: Bundle, options: tuple[str, ...], words: str
) -> None:
    assert words in " ".join(run(url, "task", "estimate", bundle.folder, *options).output.split())


@pytest.mark.story
def test_a_fully_audited_task_says_so_before_payment_and_in_its_certificate(
    me: Submitter, url: str, bundle: Bundle, tmp_path: Path
) -> None:
    terms = (bundle.folder, "--value", "1")
    quoted = json.loads(run(url, "task", "estimate", *terms, "--json").stdout)["assurance"]
    assert (quoted["level"], quoted["honest_detection"], quoted["detection"]) == ("full", 1, 0.8)
    assert (quoted["pool"]["share"], int(quoted["deterred"]) >= TOKEN) == (1, True)
    shown = " ".join(run(url, "task", "submit", *terms, "--from", "//Submitter", "--yes").stdout.split())
    assert shown.index("The work is checked in full") < shown.index("Submitted task")
    name = re.search(r"Submitted task (0x\w+)", shown)[1]
    fetch_model(me, bytes.fromhex(name.removeprefix("0x")))
    assert me.client.call("tasks_get", name)["assurance"]["loss"] == quoted["loss"]
    run(url, "task", "result", name, "--folder", tmp_path / "model")
    card = " ".join((tmp_path / "model" / "README.md").read_text().split())
    assert f"{to_ss58(account('//Verifier'))} passed segments 0 to 10," in card
    assert "no verifier replayed" not in card


@pytest.mark.story
@pytest.mark.thorough(except_cases=["parts"])
@pytest.mark.parametrize("plan", [("--part", "15"), ("--parallel", "2", "--rounds", "1")], ids=["parts", "shards"])
def test_every_task_of_a_run_has_the_assurance(
    me: Submitter, url: str, file: Path, tmp_path: Path, plan: tuple[str, ...]
) -> None:
    before = set(list_task_ids(me))
    terms = ("--steps", "30", "--value", "20", "--price-limit", 10**7, "--yes")
    done = run(url, "task", "train", file, *plan, *terms, "--from", "//Submitter", "--out", tmp_path / "model")
    assert done.exit_code == 0, done.output
    assert "The work is checked in full" in " ".join(done.stdout.split())
    options = [me.client.read(tasks.OPTIONS, one) for one in list_task_ids(me) if one not in before]
    assert len(options) > 1
    assert all(stated.full_audit and stated.deterred >= 20 * TOKEN for stated in options)
