"""Judging `solvent verify` on a publisher that runs the chain which the reader trusts, and forges one field.

Whatever rests on that chain is then the publisher's word. So only what the reader is told to have checked is judged.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from contextlib import chdir
from dataclasses import dataclass
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import numpy as np

from solvent.certificates.records import verify_evidence
from solvent.ml.training.replay import Inputs
from solvent.ml.training.tensor_files import map_file
from tests.finetuning.claims import scripts
from tests.finetuning.claims.cases import HONEST, KINDS, PLAIN
from tests.finetuning.claims.machine import Output, run_verify
from tests.finetuning.claims.verdicts import VERIFIED, Fault, Judgement, Rule
from tests.finetuning.claims.worlds import Lab, World
from tests.solvent.certificates.forging import NO_LIE, RESULTS_LIE, WEIGHTS_LIES, Forgery, Publisher
from tests.support.seeds import seed_generators
from tests.support.verdicts import ACCEPTING

FORGED_KINDS = ("both", "continued", "scored", "private", "adapter", "transformers, both", "plan")
SEEDS_PER_KIND = 50
"""Consecutive seeds share a world, which costs more to build than many cases."""
UNREAD_BY_SCRIPT = {"salt", "seed", "data_blob", "scalars_blob", "checkpoint_interval", "first_step", "steps"}
UNREAD_BY_SCRIPT |= {"mode", "precision", "tau_max", "audits", "verifiers", "price_limit", "training_blocks"}
"""The fields of a spec that a task file does not fix. It does fix the steps, but those are judged by their ranges."""
REPLAYED_SCORE = re.compile(r"gives its results (bit for bit|on all)")


@dataclass(frozen=True)
class OwnChain:
    """A kind of honest folder, what its publisher plants in it, and the reader's options.

    :ivar seed: Picks the field and its value; None leaves the records as the ``lie`` needs them.
    :ivar has_task: Whether the reader passes the published script as ``--task``.
    """

    kind: str = "both"
    lie: str = NO_LIE
    seed: int | None = None
    has_task: bool = False
    replay: str = "all"

    @classmethod
    def draw(cls, seed: int) -> OwnChain:
        random = Random(seed)
        name = FORGED_KINDS[seed // SEEDS_PER_KIND % len(FORGED_KINDS)]
        kind = KINDS[name]
        lie = random.choice([NO_LIE, *WEIGHTS_LIES, *[RESULTS_LIE] * kind.is_scored])
        has_task = kind.has_private_training or random.random() < 0.4
        replay = random.choice(["all", "all", "all", "2", *[""] * has_task])
        return cls(name, lie, seed, has_task, replay)

    def __str__(self) -> str:
        return f"kind={self.kind}; {self.lie}; task={self.has_task}; replay={self.replay}"


def judge_own_chain(lab: Lab, case: OwnChain) -> tuple[Forgery | None, Judgement]:
    """Run a case. Return what was forged, and the output with its faults."""
    world = lab.world(case.kind, HONEST)
    lab.patches.setenv("XDG_DATA_HOME", str(lab.folder / "reader"))
    with TemporaryDirectory() as scratch, chdir(lab.place(world.published)):
        publisher = Publisher(shutil.copytree(world.folder, Path(scratch, "model")))
        publisher.plant(case.lie)
        forgery = None if case.seed is None else _choose_forgery(publisher, Random(f"field {case.seed}"))
        publisher.publish(forgery)
        seed_generators(str(case.seed))
        output = run_verify([str(publisher.folder), *_list_options(world, case)], None, case.seed or 0)
        return forgery, Judgement(output, [*_judge(world, case, publisher, output)])


def _choose_forgery(publisher: Publisher, random: Random) -> Forgery:
    """Draw any field. Half of the draws are among the few that say what was computed, and what came of it."""
    forgeries = publisher.list_forgeries()
    if random.random() < 0.5:
        computed = ("tasks.spec", "tasks.final_root", "proofs.checkpoints", "origins")
        forgeries = [forgery for forgery in forgeries if forgery.name.startswith(computed) or len(forgery.field) == 1]
    return random.choice(forgeries)


def _list_options(world: World, case: OwnChain) -> Iterator[str]:
    yield from ("--genesis", world.site.genesis.hex(), *ACCEPTING, "--threads", "1", "--json")
    if case.replay:
        yield from ("--replay", case.replay)
    if case.has_task:
        yield from ("--task", scripts.TRAINING_FILE if world.kind.is_trained else str(world.home / "evaluation.py"))
    elif world.kind.family != PLAIN:
        yield from ("--base", scripts.BASE)


def _judge(world: World, case: OwnChain, publisher: Publisher, output: Output) -> Iterator[Fault]:
    if output.crash or "verdict" not in output.document:
        yield Fault(Rule.BAD_OUTPUT, f"exit code {output.code}: {output.crash or output.text}")
        return
    checked = {subject for subject, standing in output.standings.items() if standing == "checked"}
    established = " ".join(output.document.get("established", ()))
    is_whole = output.code == VERIFIED and case.replay == "all"
    claims_computation = "computation" in checked or "gave these weights" in established or is_whole
    if claims_computation and not _is_computation_true(world, case, publisher):
        yield Fault(Rule.UNTRUE_STANDING, "a replay is said to give the folder")
    if "training" in checked and not _is_training_true(world, publisher, output):
        yield Fault(Rule.UNTRUE_STANDING, "the script is said to give the training")
    if "weights" in checked and case.lie in WEIGHTS_LIES:
        yield Fault(Rule.UNTRUE_STANDING, "the script is said to have the weights")
    # Planted weights make every score untrue, since the results stay those of the true ones.
    claims_score = any(subject.startswith("evaluations/") for subject in checked) or REPLAYED_SCORE.search(established)
    if claims_score and case.lie != NO_LIE:
        yield Fault(Rule.UNTRUE_STANDING, "a score is said to have been computed again")


def _is_computation_true(world: World, case: OwnChain, publisher: Publisher) -> bool:
    if not world.kind.is_trained:  # the claim is then about the scores
        return case.lie == NO_LIE
    bundle = world.lab.compile(world.actual)
    spec = world.specs[world.trainings[0]]
    inputs = Inputs(map_file(bundle.data_file), np.frombuffer(bundle.scalars, "<f4").reshape(spec.scalar_rows, -1))
    return publisher.is_training_true({spec.scalars_root + spec.data.root: inputs}, [bundle.start])


def _is_training_true(world: World, publisher: Publisher, output: Output) -> bool:
    """Return whether the signed specs are the script's, and any difference in their steps is reported."""
    signed = [task.spec for task in verify_evidence(publisher.certificate.evidence).lineage.values()][::-1]
    true = [world.specs[task] for task in world.trainings]
    if len(signed) != len(true):
        return False
    for ours, theirs in zip(true, signed, strict=True):
        for name in set(ours.__struct_fields__) - UNREAD_BY_SCRIPT - {"data", "base"}:
            if getattr(ours, name) != getattr(theirs, name):
                return False
        for name in set(ours.data.__struct_fields__) - {"order_seed"}:
            if getattr(ours.data, name) != getattr(theirs.data, name):
                return False
    has_steps = [(spec.first_step, spec.steps) for spec in signed] == [(spec.first_step, spec.steps) for spec in true]
    how = next(claim["how"] for claim in output.document["claims"] if claim["subject"] == "training")
    return has_steps or "did not run once from start to end" in how
