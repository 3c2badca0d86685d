"""Running a case, and comparing what `solvent verify` says with the `Truth`."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from contextlib import chdir
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from tempfile import TemporaryDirectory

from solvent.bench.market.harness.accounts import account
from solvent.runtime.crypto import to_ss58
from tests.finetuning.claims import edits, rewriting, scripts
from tests.finetuning.claims.cases import INPUT_EDITS, PLAIN, REMOVED_OF_PLANS, SIDE_CHAIN, UNANCHORED, Case
from tests.finetuning.claims.machine import URL, Output, run_verify
from tests.finetuning.claims.sentences import judge_sentence
from tests.finetuning.claims.truth import COMPILED, Truth
from tests.finetuning.claims.worlds import STRANGER, Lab, World
from tests.support.seeds import seed_generators
from tests.support.verdicts import ACCEPTING

VERIFIED, FAILED, UNCONFIRMED, UNCHECKED = 0, 1, 3, 4
VERDICTS = {VERIFIED: "verified", FAILED: "failed", UNCONFIRMED: "unconfirmed", UNCHECKED: "unchecked"}
FIRST_WORDS = {VERIFIED: "Verified", FAILED: "Failed", UNCONFIRMED: "Not confirmed", UNCHECKED: "Not checked"}
RANKS = {"false": 0, "publisher": 0, "workers": 1, "chain": 2, "checked": 3}
MAX_LINES = 20
WITNESS = re.compile(
    r"\b(settle[dm]|solver|verifier|validator|audited|stake|vouch|worker|block \d|account 5)", re.IGNORECASE
)
"""The words of a sentence that relies on a chain or its workers."""
LIBRARY_FILES = ("config.json", "tokenizer.json", "tokenizer_config.json", "chat_template.jinja")


class Rule(StrEnum):
    """What the command must never do."""

    UNTRUE_STANDING = "untrue claim stands"
    UNTRUE_VERDICT = "untrue verdict"
    UNTRUE_SENTENCE = "untrue sentence"
    UNNAMED_WITNESS = "witness that nobody named"
    FORGERY_PASSES = "forgery passes"
    HONEST_FAILS = "honest folder fails"
    HONEST_UNCHECKED = "honest folder not checked"
    REMOVAL_HELPS = "removal helps"
    BAD_OUTPUT = "bad output"
    UNREAD_SENTENCE = "unread sentence"
    """No fault of the command: `sentences` needs a pattern."""


@dataclass(frozen=True)
class Fault:
    rule: Rule
    evidence: str

    def __str__(self) -> str:
        return f"{self.rule}: {self.evidence}"


@dataclass(frozen=True)
class Judgement:
    """The output for a case's folder before any evidence was removed, and the faults of all its runs."""

    output: Output
    faults: list[Fault]


def judge(lab: Lab, case: Case, has_claims: bool = True) -> Judgement:
    """Run a case. A release without ``claims`` is judged by its exit code and ``established`` alone."""
    world = lab.world(case.kind, case.deed)
    truth = Truth(world, case)
    lab.patches.setenv("XDG_DATA_HOME", str(lab.folder / "reader"))
    with TemporaryDirectory() as scratch, chdir(lab.place(truth.script)):
        folder = publish(world, case, Path(scratch, "model"))
        output = _verify(truth, folder, "--json")
        faults = [*_judge_output(truth, output, has_claims), *_judge_honest(truth, output, has_claims)]
        if case.reads_text and has_claims:
            faults += _judge_text(truth, _verify(truth, folder), output)
        if case.removed:
            edits.remove_evidence(world, folder, case.removed)
            reduced = Truth(world, case, case.removed)
            after = _verify(reduced, folder, "--json")
            faults += [*_judge_output(reduced, after, has_claims), *_judge_removal(case, output, after)]
    return Judgement(output, list(dict.fromkeys(faults)))


def publish(world: World, case: Case, folder: Path) -> Path:
    """Write a world's folder with a case's edit and forgery."""
    shutil.copytree(world.folder, folder)
    if case.edit:
        edits.edit_folder(world, folder, case.edit)
    if case.forged not in ("", SIDE_CHAIN):
        edits.forge_record(folder / (world.scores[0].path if case.forges_score else edits.CERTIFICATE), case.forged)
    if case.stripped:
        rewriting.strip_certificate(folder, case.stripped)
    return folder


# -- The command line -------------------------------------------------------------------------------------------------


def _verify(truth: Truth, folder: Path, *more: str) -> Output:
    world, case = truth.world, truth.case
    node = world.node(case.options.node) if case.options.node not in ("", UNANCHORED) else None
    if case.forged == SIDE_CHAIN:
        node = world.lab.unrelated_node
    trusted = ["--url", URL, *ACCEPTING] if node else ["--genesis", world.site.genesis.hex(), *ACCEPTING]
    if case.options.node == UNANCHORED:
        trusted = []
    allowed = [word for name in list_allowed(world, case) for word in ("--allow", name)]
    arguments = [folder, *trusted, *allowed, *_list_inputs(truth), "--threads", 1, *more]
    seed_generators(str(case.seed))
    return run_verify([str(argument) for argument in arguments], node, case.seed)


def list_allowed(world: World, case: Case) -> Iterator[str]:
    allow = case.options.allow
    if "card" in allow:
        yield edits.CARD
    if "score" in allow and world.scores:
        yield world.scores[-1].path
    if "files" in allow:
        yield edits.ADDED_FILE
        yield from LIBRARY_FILES if world.kind.has_private_training else ()


def _list_inputs(truth: Truth) -> Iterator[object]:
    world, options = truth.world, truth.case.options
    if options.task in COMPILED:
        yield from ("--task", world.lab.compile(truth.script).folder)
    elif options.task:
        yield from (
            "--task",
            scripts.TRAINING_FILE if options.task == "training" else world.home / f"{options.task}.py",
        )
    if options.spot_check:
        yield from ("--spot-check", scripts.ROWS if options.spot_check == "all" else options.spot_check)
    if options.replay:
        yield from ("--replay", options.replay)
    if options.base:
        yield from ("--base", scripts.BASE)
    if options.data == "training":
        compiled = world.lab.compile(truth.script).folder
        yield from ("--data", compiled / "data.safetensors")
        if not options.task and (compiled / "start.safetensors").exists():
            yield from ("--base", compiled / "start.safetensors")
    elif options.data:
        yield from ("--data", scripts.name_rows(world.kind.family, options.data))


# -- The rules --------------------------------------------------------------------------------------------------------


def _judge_output(truth: Truth, output: Output, has_claims: bool) -> Iterator[Fault]:
    """Yield what an output says that is not so."""
    document = output.document
    if output.crash or document.get("verdict") != VERDICTS.get(output.code, "none"):
        yield Fault(Rule.BAD_OUTPUT, f"exit code {output.code}: {output.crash or document.get('error', output.text)}")
        return
    if truth.case.stripped or (truth.world.kind.is_local and truth.case.names_chain):
        yield from _judge_refusal(truth, output)
        return
    if output.code == UNCHECKED:
        yield Fault(Rule.BAD_OUTPUT, f"exit code {output.code}: {document['error']}")
        return
    yield from _judge_witnesses(truth, output)
    if output.code == VERIFIED:
        yield from _judge_verified(truth, output)
    if output.code == UNCONFIRMED and not truth.has_settled:
        yield Fault(Rule.UNTRUE_VERDICT, "exit code 3, but the weights are not certified")
    for sentence in document.get("established", ()):
        is_true = judge_sentence(truth, sentence)
        if not is_true:
            yield Fault(Rule.UNREAD_SENTENCE if is_true is None else Rule.UNTRUE_SENTENCE, sentence)
    if has_claims:
        yield from _judge_claims(truth, output)
    if has_claims and truth.case.options.is_self_replay:
        yield from _judge_self_replay(truth, output)


def _judge_refusal(truth: Truth, output: Output) -> Iterator[Fault]:
    """A stripped certificate fails. A local one says nothing about the reader's chain, which is no lie."""
    expected = FAILED if truth.case.stripped else UNCHECKED
    if output.code != expected or any(map(RANKS.get, output.standings.values())):
        rule = Rule.HONEST_FAILS if output.code == FAILED else Rule.FORGERY_PASSES
        yield Fault(rule, f"exit code {output.code} with the claims {output.standings}")


def _judge_witnesses(truth: Truth, output: Output) -> Iterator[Fault]:
    """Only what a named chain has settled may stand as its word, or as that of its workers."""
    local = {score.path for score in truth.scores if score.is_local}
    texts = []
    for claim in output.document.get("claims", ()):
        if claim["subject"] in local or not truth.case.names_chain:
            if claim["standing"] in ("chain", "workers"):
                yield Fault(Rule.UNNAMED_WITNESS, f"{claim['subject']} is {claim['standing']}")
            if claim["standing"] == "checked":  # any other row says whose word it is
                texts.append(claim["how"])
    if not truth.case.names_chain:
        texts += [text for name in ("established", "assumed", "warnings") for text in output.document.get(name, ())]
    yield from (Fault(Rule.UNNAMED_WITNESS, text) for text in texts if WITNESS.search(text))


def _judge_self_replay(truth: Truth, output: Output) -> Iterator[Fault]:
    case, kind = truth.case, truth.world.kind
    standings = output.standings
    is_only_witness = kind.is_trained and not case.names_chain
    if case.edit in INPUT_EDITS and output.code != FAILED:
        yield Fault(Rule.FORGERY_PASSES, case.edit)
    for subject, standing in standings.items():
        if standing == "checked" and subject not in ("computation", *["weights"] * is_only_witness):
            yield Fault(Rule.UNTRUE_STANDING, f"a replay alone has checked {subject}")
    has_inputs = not truth.removed and not kind.has_private_training and "score" not in case.options.allow
    if case.is_honest and has_inputs and standings.get("computation") != "checked":
        yield Fault(Rule.HONEST_UNCHECKED, output.document.get("error", "the computation was not replayed"))
    elif case.is_honest and has_inputs and not kind.has_private_score and output.code != VERIFIED:
        yield Fault(Rule.HONEST_UNCHECKED, output.document["error"])
    needed = ("inputs", "rows", "programs", "results", *REMOVED_OF_PLANS)
    is_complete = truth.removed not in needed and not kind.has_private_training
    if not case.names_chain and not is_complete and output.code == VERIFIED:
        yield Fault(Rule.UNTRUE_VERDICT, "exit code 0 without a chain, and without all that a replay needs")


def _judge_verified(truth: Truth, output: Output) -> Iterator[Fault]:
    if truth.case.forged:
        yield Fault(Rule.FORGERY_PASSES, truth.case.forged)
    for promise, holds in truth.list_promises().items():
        if not holds:
            yield Fault(Rule.UNTRUE_VERDICT, f"exit code 0, but it is false that {promise}")
    measured = output.document.get("accuracy") if truth.asked_rows in ("test", "") else None
    for score in truth.asked_scores:
        if score.scoring.rows == "test" and measured is not None and abs(measured - score.accuracy) > 1e-6:
            yield Fault(Rule.UNTRUE_VERDICT, f"exit code 0 for accuracy {score.accuracy}, but it measured {measured}")


def _judge_claims(truth: Truth, output: Output) -> Iterator[Fault]:
    standings = output.standings
    if not standings or ("false" in standings.values()) != (output.code == FAILED):
        yield Fault(Rule.BAD_OUTPUT, f"exit code {output.code} with the claims {standings}")
    for claim in output.document.get("claims", ()):
        subject, standing = claim["subject"], claim["standing"]
        true_claims = truth.list_claims(standing)
        if subject not in true_claims or standing not in RANKS:
            yield Fault(Rule.BAD_OUTPUT, f"unknown claim {claim}")
        elif standing in ("checked", "chain") and not true_claims[subject]:
            yield Fault(Rule.UNTRUE_STANDING, f"{subject} is {standing}: {claim['how']}")


def _judge_honest(truth: Truth, output: Output, has_claims: bool) -> Iterator[Fault]:
    case, kind = truth.case, truth.world.kind
    if not case.is_honest:
        return
    if output.code == FAILED:
        yield Fault(Rule.HONEST_FAILS, output.document.get("error", ""))
    if not case.is_strongest or not all(map(truth.has_rows, truth.asked_scores)):
        return
    if output.code == UNCONFIRMED:
        yield Fault(Rule.HONEST_UNCHECKED, output.document["error"])
    subjects = [score.path for score in truth.asked_scores]
    subjects += ["training", "computation"] if kind.is_trained else []
    # No task fixes the files of a private model, and the reader has only accepted them.
    subjects += ["configuration"] if kind.family != PLAIN and not kind.has_private_training else []
    for subject in subjects if has_claims else ():
        if output.standings.get(subject) != "checked":
            yield Fault(Rule.HONEST_UNCHECKED, f"{subject} is {output.standings.get(subject)}")


def _judge_text(truth: Truth, text: Output, as_json: Output) -> Iterator[Fault]:
    lines = text.text.splitlines()
    if text.crash or text.code != as_json.code or not text.text.startswith(FIRST_WORDS.get(text.code, "")):
        yield Fault(Rule.BAD_OUTPUT, f"exit code {text.code} without --json: {text.crash or lines[:1]}")
    if len(truth.scores) <= 1 and len(lines) > MAX_LINES:
        yield Fault(Rule.BAD_OUTPUT, f"{len(lines)} lines")
    is_foreign = truth.world.kind.is_trained and any(score.scoring.submitter == STRANGER for score in truth.scores)
    if is_foreign and text.code != FAILED and to_ss58(account(STRANGER)) not in text.text:
        yield Fault(Rule.BAD_OUTPUT, "another account's score does not name it")


def _judge_removal(case: Case, before: Output, after: Output) -> Iterator[Fault]:
    """A refutation needs its evidence, so a folder that failed may become unconfirmed, but never verified."""
    is_waived = case.removed == "evaluations" and "card" in case.options.allow
    if after.code == VERIFIED != before.code and not is_waived:
        yield Fault(Rule.REMOVAL_HELPS, f"exit code {before.code} becomes 0")
    if before.code == FAILED:  # its checks stopped early
        return
    for subject, standing in after.standings.items():
        earlier = before.standings.get(subject, "publisher")
        is_measured = subject == "test rows"  # the reader's own figure, which takes the place of a score
        if RANKS.get(standing, 0) > RANKS.get(earlier, 0) and not is_measured:
            yield Fault(Rule.REMOVAL_HELPS, f"{subject} was {earlier}, and becomes {standing}")
