"""What ``solvent verify`` finds and suggests, apart from parsing and printing. The verification page runs it too."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from solvent.certificates import InvalidCertificate, NotChecked, Verified, verify_folder
from solvent.certificates.claims import (
    COMPUTATION,
    CONFIGURATION,
    TEST_ROWS,
    TOKENS,
    TRAINING,
    WEIGHTS,
    Standing,
    decide_verdict,
)
from solvent.certificates.evidence import quote
from solvent.certificates.findings import Findings
from solvent.certificates.folder import INPUTS_FOLDER
from solvent.certificates.standings import has_training, is_fine_tuned
from solvent.certificates.statement import CARD_FILE
from solvent.certificates.verifying import verify_unanchored
from solvent.client import Client
from solvent.errors import BadAddress, ClientError
from solvent.ml.certificates.reader_base import suggest_base
from solvent.ml.certificates.reader_inputs import Options
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks

if TYPE_CHECKING:
    from solvent.ml.certificates.replaying import Loss
    from solvent.ml.certificates.segments import Work

TITLES = {"verified": "Verified", "failed": "Failed", "unconfirmed": "Not confirmed", "unchecked": "Not checked"}
DOUBTED = {
    WEIGHTS: "a file, or a check that you asked for,",
    CONFIGURATION: "the model that a loader would build from its files",
    TRAINING: "its training",
    COMPUTATION: "the computation of its weights",
    TOKENS: "the origin of its sampled tokens",
    TEST_ROWS: "the measurement on your rows",
    CARD_FILE: "its model card",
}
"""What the first line calls each subject that is no score."""
FILE_HINT = (
    "FILE is the publisher's script; some folders include it in reproduce/. Read it first: --task runs its code."
)


@dataclass(frozen=True)
class Verification:
    """The outcome for a folder. It has either a ``verified`` folder, or the ``error`` that ended the checks."""

    findings: Findings
    verified: Verified | None = None
    measured: Mapping[str, float] = field(default_factory=dict)
    error: str = ""

    @property
    def verdict(self) -> str:
        """A key of `TITLES`."""
        return decide_verdict(self.findings.claims)

    @property
    def reservation(self) -> str:
        """What follows the title: the scope of a verified folder, or why it is not confirmed, and what was accepted."""
        if self.verified is None:
            return ""
        clauses = _describe_scope(self.verified) if self.verified.ok else _describe_doubts(self.verified)
        summaries = dict.fromkeys(f"{one.name} ({one.summary})" for one in self.findings.accepted)
        accepted = [f"you accepted {', '.join(summaries)}"] if summaries else []
        return "; ".join([*clauses, *dict.fromkeys(_list_caveats(self.verified)), *accepted])


def _list_caveats(verified: Verified) -> Iterator[str]:
    findings = verified.findings
    yield from findings.caveats
    if verified.ok and has_training(verified.certified):
        standings = {claim.subject: claim.standing for claim in findings.claims}
        known = findings.known_overlaps if standings[TRAINING] is Standing.CHECKED else set()
        paths = {score.path for score in verified.scores} - known
        # With a chain, the line says already that a score is the publisher's word.
        if any(not findings.trusts_chain or standings[path] is not Standing.PUBLISHER for path in paths):
            yield "a score may be of training rows"


def _describe_scope(verified: Verified) -> Iterator[str]:
    findings = verified.findings
    standings = {claim.subject: claim.standing for claim in findings.claims}
    is_trained = has_training(verified.certified)
    exception = ", except what you allowed" if findings.doubts else ""  # any other doubt is not verified
    if not findings.trusts_chain:
        yield f"its programs, on its stated inputs, give these {'files' if is_trained else 'scores'}{exception}"
        return
    if not is_trained:
        yield f"the chain that you named settled an evaluation of these weights, but no training{exception}"
    elif standings[COMPUTATION] is Standing.CHECKED:
        yield f"its programs, on its stated inputs, give these weights{exception}"
    else:
        yield f"the chain that you named settled these weights{exception}"
        is_unknown = any(task.is_audited and task.replays is None for task in verified.certified.lineage.values())
        yield "you did not replay their training" + (", and its verifiers are unknown" if is_unknown else "")
    if any(standings[score.path] is Standing.PUBLISHER for score in verified.scores):
        yield "a score is the publisher's word"


def describe_missing_base(verified: Verified) -> str:
    """Return the clause that asks for the base model of a replay."""
    name = suggest_base(verified, has_tried_replay=True)
    return "the replay needs the base model" + (f" {quote(name)}" if name else ", which the folder does not name")


def _describe_doubts(verified: Verified) -> Iterator[str]:
    findings = verified.findings
    summaries = dict.fromkeys(objection.summary for objection in findings.unaccepted)
    if findings.lacks_base:
        yield from (describe_missing_base(verified), *summaries)
        return
    yield from summaries
    doubts = [doubt for doubt in findings.doubts if not doubt.is_allowed]
    named = (doubt.summary or f"{DOUBTED.get(doubt.subject, 'a score')} is in doubt" for doubt in doubts)
    causes = ", and ".join(dict.fromkeys(named)) or "a claim is in doubt"
    if not findings.is_anchored and findings.unreplayed:
        yield from dict.fromkeys(doubt.summary for doubt in doubts if doubt.summary)
        yield "without a chain that you trust, only a complete replay can verify it"
    elif summaries:
        if doubts or findings.unreplayed:
            yield causes
    elif not findings.trusts_chain:
        yield f"the replay matched, but {causes}"
    elif findings.get_claim(WEIGHTS).standing is Standing.PUBLISHER:
        yield "not all of its weights are certified"
    else:
        yield f"its weights are certified, but {causes}"


def run_verification(
    folder: Path,
    options: Options,
    genesis: bytes | None,
    checkpoint: bytes | None = None,
    url: str | None = None,
    *,
    on_plan: Callable[[Work], object],
    on_loss: Callable[[Loss], object] | None = None,
) -> Verification:
    """Verify a folder's certificate, and run the further checks of ``options``. The callbacks are `replay_folder`'s.

    :raises BadAddress: ``url`` is malformed.
    """
    findings = Findings()
    measured: dict[str, float] = {}
    try:
        if genesis or checkpoint or url:
            with Client(url) if url else nullcontext() as client:
                verified = verify_folder(
                    folder,
                    genesis,
                    checkpoint,
                    client,
                    allow=options.allowed,
                    accept=options.accept,
                    accept_unconfirmed=True,
                )
        else:
            verified = verify_unanchored(folder, options.allowed, options.accept)
        findings = verified.findings
        if options.source or options.replay or options.spot_check:
            with findings.doubting_errors():  # a check that cannot run leaves the weights certified
                from solvent.ml.certificates.options import answer_options

                measured = answer_options(verified, options, on_plan, on_loss)
    except BadAddress:
        raise
    except (NotChecked, ClientError) as error:
        return Verification(Findings(), error=str(error))
    except SolventError as error:
        findings.refute(error if isinstance(error, InvalidCertificate) else InvalidCertificate(str(error)))
        return Verification(findings, error=str(error))
    return Verification(findings, verified, measured)


def has_rows(verified: Verified) -> bool:
    """Return whether a folder seems to publish rows. Reading them needs NumPy."""
    return any((verified.folder / INPUTS_FOLDER).glob("inputs/data-*.safetensors"))


def list_further_options(verified: Verified, options: Options, hub_base: str = "") -> list[str]:
    """Return the options that check all that a reader can; none if these did.

    :param hub_base: the base model to suggest for a replay, if the reader can download it.
    """
    further = _list_open_checks(verified, options, hub_base)
    findings = verified.findings
    has_lifted = len(findings.objections) > len(findings.accepted) + len(findings.unaccepted)
    needs_replay = further and (has_lifted or not findings.is_anchored) and "--replay" not in further
    return [*further, "--replay", "all"] if needs_replay else further


def _list_open_checks(verified: Verified, options: Options, hub_base: str) -> list[str]:
    source = options.source
    is_open = {claim.subject for claim in verified.claims if claim.standing is not Standing.CHECKED}
    has_open_score = any(score.path in is_open and not score.is_of_harness for score in verified.scores)
    is_trained = has_training(verified.certified)
    is_exact = all(task.spec.mode == tasks.EXACT for task in verified.certified.lineage.values())
    needs_base = is_fine_tuned(verified.certified)
    start = ["--base", str(options.base or "STATE")] if needs_base and verified.findings.is_anchored else []
    has_task_file = source is not None and source.is_file()
    if verified.findings.lacks_base and not source and not options.data:
        return ["--replay", "all", "--base", hub_base if hub_base and Path(hub_base) != options.base else "BASE"]
    may_lack_base = bool(hub_base) and not options.base and COMPUTATION in is_open
    if not source and (options.replay != "all" or may_lack_base) and is_exact and has_rows(verified):
        base = str(options.base or hub_base)
        return ["--replay", "all", *(["--base", base] if base else [])]

    needs_file = not has_task_file and (has_open_score or (is_trained and TRAINING in is_open))
    is_unreplayed = (is_trained and COMPUTATION in is_open) or any(map(verified.findings.needs_replay, is_open))
    needs_replay = is_unreplayed and is_exact and options.replay != "all"
    needs_all_rows = has_open_score and options.spot_check is not None
    if not (needs_file or needs_replay or needs_all_rows):
        return []
    describes_training = is_trained and (TRAINING not in is_open or needs_base)
    task = str(source) if source and not needs_file and (describes_training or not needs_replay) else "FILE"
    if needs_replay:
        # A replay takes no test rows as --data, so the scores that they have confirmed are left out.
        has_test_rows = options.data is not None and not options.replay
        done = [word for score in verified.scores if score.path not in is_open for word in ("--allow", score.path)]
        return ["--task", task, "--replay", "all", *start, *(done if has_test_rows else [])]
    return ["--task", task, *start, *(["--data", str(options.data)] if options.data and not options.replay else [])]
