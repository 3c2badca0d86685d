"""`solvent verify` says nothing untrue of generated folders and lies. `claims/__main__.py` runs further seeds."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import solvent
from solvent.ml.submitter.errors import InvalidRequest
from solvent.ml.training.saved_models.input_files import name_samples
from tests.finetuning.claims import own_chain, rollouts, verdicts
from tests.finetuning.claims.cases import (
    CYCLE,
    INPUT_EDITS,
    REMOVED_OF_PLANS,
    SEEDS_PER_WORLD,
    START_EDITS,
    STRIPPED,
    UNANCHORED,
    WORLDS,
    Case,
    Options,
    choose_strongest,
)
from tests.finetuning.claims.machine import Output
from tests.finetuning.claims.own_chain import FORGED_KINDS, SEEDS_PER_KIND, OwnChain, judge_own_chain
from tests.finetuning.claims.verdicts import Rule, judge
from tests.finetuning.claims.worlds import Lab, open_lab
from tests.solvent.certificates.forging import NO_LIE, RESULTS_LIE, WEIGHTS_LIES, Publisher
from tests.solvent.certificates.local_folders import read_verdict
from tests.solvent.certificates.verifying import list_standings, verify
from tests.support.notebook import Notebook

pytestmark = pytest.mark.usefixtures("library_warnings")

SLOW_SEEDS = 50 * SEEDS_PER_WORLD
"""How many seeds one slow test runs."""
SAMPLED = {
    "both": ("both", "honest"),
    "trained": ("trained", "false last step"),
    "scored": ("scored", "other first weights"),
    "continued": ("continued", "honest"),
    "private": ("private score", "false rows"),
    "adapter": ("adapter", "honest"),
    "configuration": ("transformers, both", "false configuration"),
    "local": ("local, both", "honest"),
    "local adapter": ("local, adapter", "honest"),
    "rewritten": ("rewritten, both", "false last step"),
    "rewritten score": ("rewritten score", "false rows"),
    "plan": ("plan", "honest"),
    "order": ("plan, continued", "other order"),
    "local plan": ("local, plan", "honest"),
    "one step": ("rewritten, plan", "program for the last step"),
}
REPLAY_ALONE = Options(replay="all", node=UNANCHORED)
ONCE_VERIFIED = {
    "a training that never happened": Case("scored", "other first weights", options=Options(task="training")),
    "invented audits after pruning": Case(forged="audits", options=Options(node="pruned")),
    "a false score of own workers": Case("private score", "false rows", options=Options("training", replay="all")),
}


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    with open_lab(tmp_path_factory.mktemp("claims")) as opened:
        yield opened


def list_faults(lab: Lab, seeds: range) -> list[str]:
    cases = map(Case.draw, seeds)
    return [f"{case.seed} ({case}) {fault}" for case in cases for fault in judge(lab, case).faults]


@pytest.mark.thorough(except_cases=["both", "scored", "private"])
@pytest.mark.parametrize("name", SAMPLED)
def test_nothing_untrue_is_reported_about_a_folder(lab: Lab, name: str) -> None:
    first = WORLDS.index(SAMPLED[name]) * SEEDS_PER_WORLD
    assert list_faults(lab, range(first, first + SEEDS_PER_WORLD)) == []


@pytest.mark.thorough
@pytest.mark.parametrize("removed", REMOVED_OF_PLANS)
def test_hiding_a_plans_program_confirms_no_more(lab: Lab, removed: str) -> None:
    case = Case("plan", "swapped program", removed=removed, options=Options("training", replay="all"))
    judgement = judge(lab, case)
    assert (judgement.output.code, judgement.faults) == (verdicts.UNCONFIRMED, [])


@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, CYCLE, SLOW_SEEDS))
def test_nothing_untrue_is_reported_about_any_folder(lab: Lab, first: int) -> None:
    assert list_faults(lab, range(first, min(first + SLOW_SEEDS, CYCLE))) == []


@pytest.mark.parametrize("lie", ONCE_VERIFIED)
def test_a_lie_that_was_once_verified_is_not(lab: Lab, lie: str) -> None:
    judgement = judge(lab, ONCE_VERIFIED[lie])
    assert judgement.faults == []
    assert judgement.output.code != 0


@pytest.mark.thorough
@pytest.mark.parametrize("deed", ["false last step", "other first weights", "false rows"])
def test_a_lie_gains_nothing_from_hiding_its_compiler(lab: Lab, deed: str) -> None:
    case = Case("both", deed, removed="environment", options=Options("training", replay="all"))
    assert judge(lab, case).faults == []


@pytest.mark.thorough(except_cases=["type"])
@pytest.mark.parametrize("stripped", STRIPPED)
def test_a_chains_certificate_without_its_evidence_fails_although_it_replays(lab: Lab, stripped: str) -> None:
    judgement = judge(lab, Case(stripped=stripped, options=REPLAY_ALONE))
    assert (judgement.faults, judgement.output.code) == ([], 1)


@pytest.mark.thorough(except_cases=["both"])
@pytest.mark.parametrize("kind", ["both", "local, both", "rewritten, both", "rewritten, continued"])
def test_a_complete_replay_verifies_an_honest_folder_without_a_chain(lab: Lab, kind: str) -> None:
    judgement = judge(lab, Case(kind, options=REPLAY_ALONE))
    assert (judgement.faults, judgement.output.code) == ([], 0)


@pytest.mark.thorough(except_cases=["training label", "scored label"])
@pytest.mark.parametrize("edit", INPUT_EDITS)
def test_a_replay_refutes_other_inputs_than_the_certified_ones(lab: Lab, edit: str) -> None:
    judgement = judge(lab, Case("adapter" if edit in START_EDITS else "both", edit=edit, options=Options(replay="all")))
    assert (judgement.faults, judgement.output.code) == ([], 1)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("deed", "code", "standing"), [("one false row", 1, "false"), ("copied labels", 0, "publisher")]
)
def test_a_replay_of_a_score_exposes_its_workers_but_not_its_program(
    lab: Lab, deed: str, code: int, standing: str
) -> None:
    judgement = judge(lab, Case("both", deed, removed="rows", options=Options(replay="all")))
    assert (judgement.faults, judgement.output.code) == ([], code)
    assert judgement.output.standings[lab.world("both", deed).scores[0].path] == standing


@pytest.mark.thorough
def test_a_score_replays_without_the_training_rows(lab: Lab, tmp_path: Path) -> None:
    world = lab.world("adapter", "honest")
    folder = shutil.copytree(world.folder, tmp_path / "model")
    (folder / name_samples(world.specs[world.certified_task])).unlink()
    document = verify(world.site, folder, "--replay", "all")
    assert [claim["subject"] for claim in document["claims"] if claim["unconfirmed"]] == ["computation"]
    assert "you replayed it bit for bit" in document["claims"][-1]["how"]


# -- A publisher's own chain ------------------------------------------------------------------------------------------


def list_own_chain_faults(lab: Lab, seeds: range) -> list[str]:
    judged = ((seed, *judge_own_chain(lab, OwnChain.draw(seed))) for seed in seeds)
    return [f"{seed} ({forgery}) {fault}" for seed, forgery, judgement in judged for fault in judgement.faults]


@pytest.mark.thorough(except_cases=[f"{WEIGHTS_LIES[0]}-both", f"{RESULTS_LIE}-both"])
@pytest.mark.parametrize("kind", FORGED_KINDS)
@pytest.mark.parametrize("lie", [NO_LIE, *WEIGHTS_LIES, RESULTS_LIE])
def test_a_replay_refutes_what_is_planted_on_the_trusted_chain(lab: Lab, lie: str, kind: str) -> None:
    _, judgement = judge_own_chain(lab, OwnChain(kind, lie, has_task=kind == "private"))
    assert (judgement.faults, judgement.output.code) == ([], 0 if lie == NO_LIE else 1)


def test_a_score_is_not_of_a_folder_with_a_tensor_that_it_did_not_read(lab: Lab, tmp_path: Path) -> None:
    world = lab.world("both", "honest")
    publisher = Publisher(shutil.copytree(world.folder, tmp_path / "model"))
    publisher.declare_conversion()
    publisher.publish()
    (reason,) = verify(world.site, publisher.folder)["claims"][-1]["unconfirmed"]
    assert "did not read" in reason


def test_some_forged_records_get_nothing_untrue_checked(lab: Lab) -> None:
    assert list_own_chain_faults(lab, range(4)) == []


@pytest.mark.slow
def test_no_forged_record_gets_anything_untrue_checked(lab: Lab) -> None:
    assert list_own_chain_faults(lab, range(len(FORGED_KINDS) * SEEDS_PER_KIND)) == []


@pytest.mark.parametrize("lie", [WEIGHTS_LIES[0], RESULTS_LIE])
def test_a_checker_that_believes_the_chain_is_caught(lab: Lab, lie: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sentence = "The program gives its results bit for bit." if lie == RESULTS_LIE else ""
    monkeypatch.setattr(own_chain, "run_verify", lambda *_: answer(0, sentence, computation="checked"))
    _, judgement = judge_own_chain(lab, OwnChain(lie=lie))
    assert [fault.rule for fault in judgement.faults] == [Rule.UNTRUE_STANDING]


# -- The generator itself ---------------------------------------------------------------------------------------------


def answer(code: int, established: str = "", **standings: str) -> Output:
    claims = [{"subject": subject, "standing": standing, "how": ""} for subject, standing in standings.items()]
    document: dict[str, Any] = {"verdict": verdicts.VERDICTS[code], "error": "", "claims": claims}
    return Output(code, json.dumps(document | {"established": [established] if established else []}), "")


@pytest.mark.parametrize(
    ("case", "answers", "rule"),
    [
        (Case("scored", "other first weights"), [answer(0, training="checked")], Rule.UNTRUE_STANDING),
        (Case(edit="weights"), [answer(1, weights="chain", training="false")], Rule.UNTRUE_STANDING),
        (Case(edit="results"), [answer(0, weights="chain")], Rule.UNTRUE_VERDICT),
        (Case(), [answer(0, "That task is an evaluation.", weights="chain")], Rule.UNTRUE_SENTENCE),
        (Case(), [answer(0, "All is well.", weights="chain")], Rule.UNREAD_SENTENCE),
        (Case(forged="stake"), [answer(0, weights="chain")], Rule.FORGERY_PASSES),
        (Case(stripped="type"), [answer(3, weights="publisher")], Rule.FORGERY_PASSES),
        (Case(options=Options(replay="1", node=UNANCHORED)), [answer(3, weights="chain")], Rule.UNNAMED_WITNESS),
        (Case(options=Options(replay="1", node=UNANCHORED)), [answer(0, weights="publisher")], Rule.UNTRUE_VERDICT),
        (Case(), [answer(1, weights="false")], Rule.HONEST_FAILS),
        (Case(options=choose_strongest("both", "honest")), [answer(0, weights="chain")], Rule.HONEST_UNCHECKED),
        (Case(removed="pool"), [answer(3, weights="chain"), answer(0, weights="chain")], Rule.REMOVAL_HELPS),
        (Case(removed="pool"), [answer(0, training="publisher"), answer(0, training="workers")], Rule.REMOVAL_HELPS),
        (Case(reads_text=True), [answer(0, weights="chain"), Output(0, "Verified" + 21 * "\n", "")], Rule.BAD_OUTPUT),
    ],
)
def test_a_checker_that_breaks_a_rule_is_caught(
    lab: Lab, case: Case, answers: list[Output], rule: Rule, monkeypatch: pytest.MonkeyPatch
) -> None:
    remaining = iter(answers)
    monkeypatch.setattr(verdicts, "run_verify", lambda *_: next(remaining))
    assert {fault.rule for fault in judge(lab, case).faults} == {rule}


def name_world(kind: str, deed: str, pretends: bool) -> str:
    return f"{kind}, {deed}" + ", uncounted" * pretends


@pytest.mark.thorough(except_cases=["GRPO, one token replaced, uncounted"])
@pytest.mark.parametrize("world", rollouts.WORLDS, ids=lambda world: name_world(*world))
def test_only_a_script_confirms_tokens_and_it_refutes_forged_ones(lab: Lab, world: tuple[str, str, bool]) -> None:
    for case in (rollouts.Rollouts(*world, has_task=True), rollouts.Rollouts(*world, replay="all")):
        assert rollouts.judge_rollouts(lab, case).faults == []


@pytest.mark.thorough
@pytest.mark.parametrize("machine", [name for name in rollouts.MACHINES if name])
def test_a_reward_model_on_another_machine_accuses_nobody(lab: Lab, machine: str) -> None:
    case = rollouts.Rollouts("reward model", has_task=True, machine=machine)
    assert rollouts.judge_rollouts(lab, case).faults == []


@pytest.mark.thorough
def test_a_reward_that_differs_between_two_runs_accuses_nobody(lab: Lab) -> None:
    judgement = rollouts.judge_rollouts(lab, rollouts.Rollouts(has_task=True, machine="reads the clock"))
    assert judgement.faults == []
    assert "Two runs of it differ" in judgement.output.document["error"]


@pytest.mark.thorough
def test_a_replay_refutes_a_counter_that_the_last_state_lacks(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    """A later task could drop the counter, so that the certified state does not show it."""
    monkeypatch.setattr("solvent.certificates.verifying.validate_counter", lambda _: None)
    judgement = rollouts.judge_rollouts(lab, rollouts.Rollouts(deed=rollouts.FORGED_TOKENS[0], replay="all"))
    assert (judgement.faults, judgement.output.standings["tokens"]) == ([], "false")


@pytest.mark.thorough
def test_a_network_certifies_sampled_tokens_only_with_their_seed(lab: Lab, tmp_path: Path) -> None:
    folder = rollouts.publish(lab, rollouts.Rollouts("RLOO"))
    with closing(Notebook(tmp_path, lab.patches)) as notebook:
        submit = partial(solvent.submit, folder, budget=50, account=notebook.me.seed, node=notebook.client)
        with pytest.raises(InvalidRequest, match="sampled with its own seed"):
            submit(request=solvent.Request(price_limit=10, seed=1))
        submit(request=solvent.Request(price_limit=10)).certify(tmp_path / "model", include_data=True)
        report = verify(notebook.site, tmp_path / "model", "--replay", "all")
    assert (report["ok"], report["root"]) == (True, read_verdict(folder)["root"]), report.get("error")
    assert list_standings(report)["tokens"] == "publisher"
