"""What a certificate establishes, assumes and lacks, in sentences for `solvent verify` and the model card."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Set
from contextlib import contextmanager
from dataclasses import dataclass, field, fields
from functools import cache, partial
from itertools import groupby, starmap

from solvent.amounts import show_amount
from solvent.certificates.claims import (
    COMPUTATION,
    CONFIGURATION,
    TRAINING,
    WEIGHTS,
    Check,
    Claim,
    Doubt,
    Standing,
    distrust_chain,
    list_claims,
)
from solvent.certificates.evidence import InvalidCertificate, NotChecked, quote, show_hash
from solvent.certificates.evidence import count as count
from solvent.certificates.finality import Chain
from solvent.certificates.objections import AGAINST_CHAIN, AGAINST_WITNESSES, DEVELOPMENT, UNAUDITED, Objection
from solvent.certificates.pools import describe_pool, describe_replaced, is_narrow
from solvent.certificates.records import Certified, SettledTask
from solvent.certificates.redirects import ADAPTER_CONFIG, read_base_name
from solvent.certificates.standings import RETRIES, check_certificate, explain_unvouched, has_training, list_vouched
from solvent.certificates.steps import UpdateEnds, count_updates, show_sizes, show_steps
from solvent.certificates.weights import Weights, is_partly_local
from solvent.formats.four_bit import describe_quantization
from solvent.formats.model_format import ADAPTER_FILE, PLAIN, decode_interface
from solvent.runtime.commitments import EMPTY_STATE_ROOT
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import tasks
from solvent.runtime.pallets.tasks.storage import RETENTION

LACKING = {
    "record": "a permanent settlement record (runtime versions 1 and 2 store none)",
    "stakes": "the amounts that the workers had locked",
    "replays": "who replayed which segments",
    "checkpoints": "the checkpoint roots",
    "programs": "the programs",
}
MAX_LISTED = 12
NO_TOKENIZER = (
    "The task fixed no tokenizer or processor. Use the one that the model was trained with: from this folder, a "
    "library may silently build an empty one."
)
OWN_CODE = "You build the model with the code that it was trained with: the task fixed no configuration for a loader."
STATED_FORMAT = (
    "The configuration, the tensors' names and any tokenizer describe the model that was trained. They are the "
    "submitter's statement, which the certificate fixes but cannot check; --task compares them with a task file."
)
BENIGN = (
    "The program, the data and any uploaded weights are benign. The certificate fixes them, but does not judge them."
)
KEPT_FORMAT = (
    "The model stayed the same when training continued with another program, as it does for batches of another shape. "
    "The configuration and any tokenizer are those that an earlier task fixed."
)
OUTDATED_FORMAT = (
    "The folder may load as another model than the one that was trained. Training continued with another "
    "configuration, tokenizer or layer, and the folder has the files of an earlier task. Load its weights into the "
    "submitter's model."
)
WITHHELD_PROGRAMS = (
    "The certificate withholds its step programs with the rows, so it does not show that the tensors which the folder "
    "leaves out were not trained. Pass the publisher's script as --task."
)


@dataclass
class Findings:
    """The result of a verification. Mutable: further checks add to it.

    The ``checks``, ``doubts`` and ``objections`` give the `claims`. The sentences in ``established`` and ``assumed``
    are their details. A stranger's text appears only as `quote` formats it.
    """

    established: list[str] = field(default_factory=list)
    assumed: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    checks: list[Check] = field(default_factory=list)
    doubts: list[Doubt] = field(default_factory=list)
    is_anchored: bool = True
    """Whether the reader has named the chain. If not, no claim stands as its word, or as its workers'."""
    unreplayed: dict[str, str] = field(default_factory=dict)
    """By subject, the doubts about what no trusted chain has witnessed. Only `record_replay` removes one."""
    objections: list[Objection] = field(default_factory=list)
    accept: frozenset[str] = frozenset()
    """The names of the objections that the reader accepts."""
    replayed: set[str] = field(default_factory=set)
    """The subjects that `record_replay` was given."""
    lacks_base: bool = False
    """Whether a replay could not run without tensors that a base model may have."""
    caveats: list[str] = field(default_factory=list)
    """Clauses for the verdict's first line that do not change the verdict."""
    known_overlaps: set[str] = field(default_factory=set)
    """The paths of the scores whose rows were compared with all training rows of the reader's file."""

    @property
    def claims(self) -> list[Claim]:
        """What the folder claims, each with its standing."""
        checks = self.checks if self.trusts_chain else [*map(distrust_chain, self.checks)]
        objected = (Doubt(objection.subject, objection.advice) for objection in self.unaccepted)
        return list_claims(checks, [*self.doubts, *starmap(Doubt, self.unreplayed.items()), *objected])

    @property
    def trusts_chain(self) -> bool:
        """Whether the reader has named the chain, and has accepted any way in which its blocks may be forged."""
        names = {objection.name for objection in self.objections}
        return self.is_anchored and (names - self.accept).isdisjoint(AGAINST_CHAIN)

    @property
    def accepted(self) -> list[Objection]:
        """The objections that the verdict leaves out only because the reader accepts them."""
        return [objection for objection in self._list_unlifted() if objection.name in self.accept]

    @property
    def unaccepted(self) -> list[Objection]:
        """The objections that keep the folder from being verified."""
        return [objection for objection in self._list_unlifted() if objection.name not in self.accept]

    def _list_unlifted(self) -> list[Objection]:
        computed = self.replayed | {check.subject for check in self.checks if check.standing is Standing.CHECKED}
        return [one for one in self.objections if one.name not in AGAINST_WITNESSES or one.subject not in computed]

    def needs_replay(self, subject: str) -> bool:
        """Return whether a claim has no witness that the reader trusts, and was not computed again."""
        is_objected = any(one.subject == subject and one.name in AGAINST_WITNESSES for one in self.unaccepted)
        return is_objected or subject in self.unreplayed

    @property
    def has_doubts(self) -> bool:
        """Whether something is not confirmed that a replay would not confirm either."""
        return not all(doubt.is_allowed for doubt in self.doubts)

    @property
    def unconfirmed(self) -> list[str]:
        """The reasons that keep the folder from being verified."""
        return list(dict.fromkeys(reason for claim in self.claims for reason in claim.unconfirmed))

    def get_claim(self, subject: str) -> Claim:
        """Return the claim with this subject, which must have been checked or doubted."""
        return next(claim for claim in self.claims if claim.subject == subject)

    def record(self, subject: str, standing: Standing, how: str) -> None:
        """Record what a check found about a claim."""
        self.checks.append(Check(subject, standing, how))

    def remark(self, subject: str, text: str) -> None:
        """Add to the row of a claim that has been checked, for as long as it is the publisher's word."""
        self.checks.append(Check(subject, Standing.PUBLISHER, text, is_remark=True))

    def record_replay(self, subject: str) -> None:
        """Record that this machine has computed all of a claim again, and got the folder's bits."""
        self.unreplayed.pop(subject, None)
        self.replayed.add(subject)

    def refute(self, error: InvalidCertificate) -> None:
        """Record that a check found a claim false."""
        self.record(error.subject or WEIGHTS, Standing.FALSE, str(error))

    def doubt(self, subject: str, reason: str, summary: str = "") -> None:
        """Record why a claim is not confirmed."""
        self.doubts.append(Doubt(subject, reason, summary=summary))

    def object_to(self, subject: str, name: str, summary: str, reason: str) -> None:
        """Record an `Objection` to a claim."""
        self.objections.append(Objection(name, subject, summary, reason))

    @contextmanager
    def doubting_errors(self) -> Iterator[None]:
        """End this block with a doubt if it raises anything but a refutation, as the reader's code or machine may."""
        try:
            yield
        except ModuleNotFoundError as error:
            extra = "[replay], or [ml] for --task and --spot-check" if error.name == "numpy" else "[ml]"
            self.doubt(WEIGHTS, f"What you asked for needs the module {error.name}. Install the extra {extra}.")
        except Exception as error:
            if isinstance(error, InvalidCertificate) and not isinstance(error, NotChecked):
                raise
            cause = str(error) if isinstance(error, SolventError) else quote(f"{type(error).__name__}: {error}")
            self.doubt(WEIGHTS, f"Cannot finish the checks that you asked for: {cause.rstrip('.')}.")

    def allow(self, subject: str, warning: str) -> None:
        """Record a doubt that the reader has accepted. It still keeps the claim from standing better."""
        self.doubts.append(Doubt(subject, warning, is_allowed=True))
        self.warnings.append(warning)

    def drop_assumptions(self, assumptions: Iterable[str]) -> None:
        """Remove assumptions that a check has made unnecessary."""
        dropped = set(assumptions)
        self.assumed = [sentence for sentence in self.assumed if sentence not in dropped]

    def adopt(self, continued: Findings) -> None:
        """Replace these findings with a copy of them to which further checks have added."""
        for entry in fields(self):
            setattr(self, entry.name, getattr(continued, entry.name))

    def extend(self, more: Findings) -> None:
        """Add other findings, without repeating an assumption or a warning."""
        self.established += more.established
        self.assumed += [sentence for sentence in more.assumed if sentence not in self.assumed]
        self.warnings += [sentence for sentence in more.warnings if sentence not in self.warnings]
        self.checks += more.checks
        self.doubts += more.doubts
        self.unreplayed |= more.unreplayed
        self.objections += more.objections
        self.caveats += more.caveats


def describe_training(
    certified: Certified, weights: Weights, ends: UpdateEnds | None = None, is_anchored: bool = True
) -> Findings:
    """Describe what a certificate shows about a model, and what it does not.

    :param is_anchored: Whether the reader has named its chain. If not, nothing is said of that chain or its workers.
    """
    ends = ends or {}
    findings = Findings(
        assumed=[BENIGN, *_assume_about_format(certified, weights)],
        warnings=[*_warn_of_format(weights)],
        checks=[*check_certificate(certified, weights, ends)],
        doubts=[*_list_doubts(certified, weights)],
        is_anchored=is_anchored and not certified.is_local,
    )
    if findings.is_anchored:
        findings.established += _establish(certified, weights, ends)
        findings.assumed[:0] = _assume(certified)
        findings.warnings += _warn_of_tasks(certified)
        findings.objections += object_to_training(certified)
    return findings


def show_some(items: Iterable[object]) -> str:
    """List the first few names. They come from untrusted files, so they are quoted."""
    names = [str(item) for item in items]
    shown = ", ".join(map(quote, names[:MAX_LISTED]))
    return f"{shown} and {len(names) - MAX_LISTED:,} more" if len(names) > MAX_LISTED else shown


def show_ranges(segments: Iterable[int]) -> str:
    """List ascending numbers, with three or more consecutive ones as a range."""
    runs = [[number for _, number in run] for _, run in groupby(enumerate(segments), lambda pair: pair[1] - pair[0])]
    return ", ".join(f"{run[0]} to {run[-1]}" if len(run) > 2 else ", ".join(map(str, run)) for run in runs)


def _establish(certified: Certified, weights: Weights, ends: UpdateEnds) -> Iterator[str]:
    chain, last, lineage = certified.require_chain(), certified.last, list(certified.lineage.values())
    yield (
        f"Task {show_hash(last.id)} settled with these weights: {count(len(weights.certified), 'tensor')} of the state "
        f"{show_hash(last.task.final_root)}."
    )
    signed = (
        f"finalized by a set of {count(chain.validators, 'validator')}"
        if chain.validators
        else "signed by its one author"
    )
    yield f"Block {chain.number:,} of the chain {quote(chain.id)} shows that settlement, and was {signed}."
    yield f"Account {to_ss58(last.on_chain.submitter)} submitted that task."
    if not has_training(certified):
        yield "That task is an evaluation. The certificate says nothing about how the weights were trained."
        for url in _list_base_models(certified):
            yield f"The submitter named {quote(url)} as their source."
        return
    if len(lineage) == 1:
        yield from _describe_task(last, ends)
    else:
        yield from _describe_lineage(lineage, ends)
    for start in dict.fromkeys(
        settled.spec.start for settled in lineage if not settled.spec.base and not settled.origins
    ):
        if start == EMPTY_STATE_ROOT:
            yield "No weights were uploaded: the init program draws the first ones at random, or contains them."
        else:
            yield f"The training starts from uploaded weights with the root {show_hash(start)}."
    for url in _list_base_models(certified):
        yield f"The submitter named {quote(url)} as the base model."
    if known := [settled for settled in lineage if settled.replays is not None]:
        replayed, total = (
            sum(len(settled.replayed) for settled in known),
            sum(len(settled.segments) for settled in known),
        )
        is_independent = all(list_vouched(settled) == settled.replayed for settled in known)
        who = "Verifiers vouched for" if is_independent else "Verifiers that include the submitter's own choice passed"
        yield f"{who} {replayed:,} of {count(total, 'segment')}, and no dispute refuted the result."
    pools = [(task.drawn.pool, task) for task in lineage if task.drawn]
    if pools:
        pool, task = min(pools, key=lambda pair: pair[0].share)
        where = f"For task {show_hash(task.id)}, whose pool was the narrowest recorded: " if len(lineage) > 1 else ""
        yield where + describe_pool(pool, task.spec, task.on_chain.estimate, task.is_pool_upper_bound)


def _list_base_models(certified: Certified) -> list[str]:
    return list(dict.fromkeys(settled.base_url for settled in certified.lineage.values() if settled.base_url))


def _describe_task(settled: SettledTask, ends: UpdateEnds) -> Iterator[str]:
    spec, estimate = settled.spec, settled.on_chain.estimate
    # Recorded batches store a row once for each epoch, and may pack or fill rows.
    yield (
        f"The task specifies {show_sizes(count_updates(spec, ends), spec.steps, spec.data.batch_size)}, on "
        f"{count(spec.data.sample_count, 'stored sample')} with the root {show_hash(spec.data.root)}."
    )
    yield f"Solver {to_ss58(settled.on_chain.solver)} posted its result{_show_stake(settled.stake)}."
    for verifier, segments, stake in settled.replays or ():
        yield f"Verifier {to_ss58(verifier)} passed segments {show_ranges(segments)}{_show_stake(stake)}."
    if settled.replays is None and settled.is_audited:
        yield "At least one verifier passed its audit."
    if settled.stake is None:
        yield (
            f"At its price limit, the task required stakes of {show_amount(estimate.solver_lock)} from the solver and "
            f"{show_amount(estimate.verifier_lock)} from each verifier."
        )


def _show_stake(units: int | None) -> str:
    return "" if units is None else f", with {show_amount(units)} at stake"


def _describe_lineage(lineage: list[SettledTask], ends: UpdateEnds) -> Iterator[str]:
    solvers = {settled.on_chain.solver for settled in lineage}
    verifiers = {replay.verifier for settled in lineage for replay in settled.replays or ()}
    continued = sum(bool(settled.spec.base) for settled in lineage)
    merged = sum(bool(settled.origins) for settled in lineage)
    steps = show_steps((settled.spec for settled in lineage), ends)
    yield (
        f"The model was made in {len(lineage):,} tasks, all settled: {continued:,} continued another task, and "
        f"{merged:,} started from tensors of others. They specify {steps}."
    )
    stakes = [settled.stake for settled in lineage if settled.stake is not None]
    least = f" The smallest solver stake was {show_amount(min(stakes))}." if len(stakes) == len(lineage) else ""
    yield f"The certificate names {count(len(solvers), 'solver')} and {count(len(verifiers), 'verifier')}.{least}"


def _assume(certified: Certified) -> Iterator[str]:
    if certified.require_chain().validators:
        yield "More than two thirds of the stake in each validator set followed the protocol."
    yield from describe_trust_in_workers(certified)
    if _list_base_models(certified):
        yield "The first weights are those of the named base model. The chain records the name, but cannot check it."


def _continues_with_another_program(certified: Certified) -> bool:
    """Return whether the program has changed since the last task with an init program, which alone fixes files."""
    task = certified.last
    while not task.spec.init_program:
        task = certified.lineage[task.spec.base]
        if task.spec.program != certified.last.spec.program:
            return True
    return False


def _assume_about_format(certified: Certified, weights: Weights) -> Iterator[str]:
    model_format = weights.model_format
    if model_format != PLAIN:
        yield STATED_FORMAT
    if model_format.has_configuration and _continues_with_another_program(certified):
        yield KEPT_FORMAT
    if model_format.weights_file == ADAPTER_FILE:
        base = read_base_name(model_format.files.get(ADAPTER_CONFIG, ""))
        named = f" Its configuration names {quote(base)}, whose files the certificate does not cover." if base else ""
        yield f"You load the adapter onto the base model that it was trained on. {ADAPTER_FILE} lacks that base.{named}"
        if quantization := describe_quantization(weights.omitted):
            yield (
                f"You load that base in 4 bits with bitsandbytes, as it was trained: in {quantization}. The adapter's "
                "configuration does not tell a loader so."
            )
        return
    if not model_format.has_configuration:
        yield OWN_CODE
    if weights.omitted:
        yield f"The model's code rebuilds the {count(len(weights.omitted), 'tensor')} that the file leaves out."


def _list_doubts(certified: Certified, weights: Weights) -> Iterator[Doubt]:
    if not weights.is_format_known:
        yield Doubt(
            CONFIGURATION,
            "The certificate lacks the init program, which fixes the tensors' names, the configuration and the "
            "tokenizer. Write the folder again on the submitter's machine, or from an archive node.",
        )
    if weights.omitted:
        yield from _doubt_omitted(certified, weights)
    if weights.uncertified:
        names = show_some(weights.uncertified)
        yield Doubt(WEIGHTS, f"Uncertified tensors, which the submitter made or converted locally: {names}.")
    elif is_partly_local(certified):
        yield Doubt(
            TRAINING,
            "The model was trained on samples that the submitter converted locally. That conversion is not certified.",
        )


def review_omitted(findings: Findings, certified: Certified, weights: Weights) -> None:
    """Judge the tensors that a folder leaves out again, now that ``certified`` has the programs that it withheld."""
    if Doubt(CONFIGURATION, WITHHELD_PROGRAMS) in findings.doubts and not certified.list_lacking(certified.last):
        findings.doubts.remove(Doubt(CONFIGURATION, WITHHELD_PROGRAMS))
        findings.doubts += _doubt_omitted(certified, weights)


def _doubt_omitted(certified: Certified, weights: Weights) -> list[Doubt]:
    return [Doubt(CONFIGURATION, reason) for reason in _check_omitted(certified, weights.omitted.keys())]


def _check_omitted(certified: Certified, omitted: Set[str]) -> Iterator[str]:
    """Yield a doubt unless training left alone the tensors that a loader takes from a base model, or computes."""
    roots = {root for task in certified.lineage.values() for root in certified.get_plan(task.spec).programs}
    changed: set[str] = set()
    for root in roots & certified.programs.keys():
        program = decode_interface(certified.programs[root])
        read = {source.name: value for value, source in enumerate(program.inputs) if source.kind == "state"}
        changed.update(output.name for output in program.state if read.get(output.name) != output.value)
    if lost := sorted(omitted & changed):
        yield f"Training changed tensors that the folder leaves out, so a loader has other values: {show_some(lost)}."
    elif certified.withholds_programs:
        yield WITHHELD_PROGRAMS
    elif roots - certified.programs.keys():
        yield (
            "The certificate lacks a training program, so it does not show that the tensors which the folder leaves "
            "out were not trained. Write the folder again on the submitter's machine, or from an archive node."
        )


def describe_trust_in_workers(certified: Certified) -> Iterator[str]:
    """Yield the assumptions that a replay of the whole training makes unnecessary."""
    lineage = certified.lineage.values()
    yield "The verifiers replayed the segments that they passed, and did not collude with the solver."
    yield f"The verifiers were independent of the publisher. {RETRIES}"
    if unchecked := sum(
        len(settled.segments) - len(settled.replayed) for settled in lineage if settled.replays is not None
    ):
        yield (
            f"The solver computed the {count(unchecked, 'segment')} that no verifier replayed. One false segment is "
            "enough to plant any weights; the risk of losing the stake deters that, but does not rule it out."
        )
    if any(settled.replays is None for settled in lineage):
        yield "The solver computed the segments that no verifier replayed. Their number is unknown."
    if any(settled.spec.mode == tasks.TOLERANT for settled in lineage):
        yield "Deviations within the tolerance are harmless: in tolerant mode, replays do not compare bits."
    if any(settled.is_private for settled in lineage):
        yield "The submitter's choice of workers was fair: nobody else could audit or challenge a private task."


def object_to_chain(chain: Chain, subject: str) -> Iterator[Objection]:
    """Yield an objection to a claim if its chain's signatures prove nothing."""
    if chain.is_development:
        reason = "This is a development chain. Whoever runs one can settle anything on it."
        yield Objection(DEVELOPMENT, subject, "it is from a development chain", reason)
    elif chain.has_known_keys:
        reason = "This network began with publicly known keys among its validators. Anybody can sign with those."
        yield Objection(DEVELOPMENT, subject, "its chain has publicly known keys", reason)


def object_to_training(certified: Certified) -> Iterator[Objection]:
    """Yield the objections to a model's chain and to the audits of its tasks."""
    yield from object_to_chain(certified.require_chain(), COMPUTATION)
    lineage = list(certified.lineage.values())
    # A reduced certificate shows that a public task was audited, but not by whom. That is only a warning.
    known = [task for task in lineage if task.is_private or task.replays is not None or not task.is_audited]
    if unvouched := [task for task in known if not list_vouched(task)]:
        cause = explain_unvouched(unvouched[0])
        example = ", such as one where" if len(unvouched) > 1 else ":"
        reason = f"No independent verifier audited {_name_tasks(unvouched, certified)}{example} {cause}."
        yield Objection(UNAUDITED, COMPUTATION, "no independent verifier audited it", reason)
    elif partial := [task for task in lineage if task.lacks_verifiers]:
        reason = f"Fewer verifiers than were asked for audited {_name_tasks(partial, certified)}."
        yield Objection(UNAUDITED, COMPUTATION, "its audit is incomplete", reason)
    yield from object_to_pools(lineage, COMPUTATION)


def object_to_pools(tasks: Iterable[SettledTask], subject: str) -> Iterator[Objection]:
    """Yield an objection to a claim for each of its tasks whose pool had under half of the stake."""
    for task in tasks:
        if task.drawn and is_narrow(task.drawn.pool):
            pool = describe_pool(task.drawn.pool, task.spec, task.on_chain.estimate, task.is_pool_upper_bound)
            reason = (
                f"Under half of all verifier stake could audit task {show_hash(task.id[:8])}, so a small stake may "
                f"have supplied its verifiers. {pool}"
            )
            yield Objection(UNAUDITED, subject, "its verifiers came from a narrow pool", reason)


def _name_tasks(chosen: list[SettledTask], certified: Certified) -> str:
    total = len(certified.lineage)
    if len(chosen) < total:
        return f"{len(chosen):,} of the {total:,} tasks"
    return "the task" if total == 1 else f"all {total:,} tasks"


def _warn_of_format(weights: Weights) -> Iterator[str]:
    if weights.model_format.has_configuration and not weights.model_format.preprocessing_files:
        yield NO_TOKENIZER
    if weights.model_format.weights_file == ADAPTER_FILE and (quantization := describe_quantization(weights.omitted)):
        yield (
            f"The adapter and any score hold for a base in 4 bits: {quantization}. By default, PEFT loads the "
            "unquantized base, which is another model."
        )


def _warn_of_tasks(certified: Certified) -> Iterator[str]:
    lineage = list(certified.lineage.values())
    which = partial(_name_tasks, certified=certified)
    # Anybody can continue a public task, leave its weights as they are, and fix another configuration for them.
    if foreign := [settled for settled in lineage if settled.on_chain.submitter != certified.last.on_chain.submitter]:
        yield (
            f"Other accounts than the last task's submitter submitted {which(foreign)}. They do not vouch for this "
            "folder's weights, configuration or tokenizer."
        )
    if unknown := [task for task in lineage if task.is_audited and task.drawn is None]:
        yield (
            f"The pool of verifiers is unknown for {which(unknown)}, and may have had under half of all verifier "
            f"stake. Runtime versions before 5 do not record it, after {RETENTION:,} blocks only archive nodes have "
            "it, and a certificate can leave it out."
        )
    yield from warn_of_pools(lineage)
    if own := [
        settled
        for settled in lineage
        if settled.on_chain.submitter in {settled.on_chain.solver, *(x[0] for x in settled.replays or ())}
    ]:
        yield f"The submitter's own account trained or audited {which(own)}."
    if mixed := list_partly_traced(certified):
        yield f"Some starting tensors of {which(mixed)} are not shown to come from other tasks."
    if reduced := [settled for settled in lineage if certified.list_lacking(settled)]:
        lacking = {name for settled in reduced for name in certified.list_lacking(settled)}
        named = "; ".join(words for name, words in LACKING.items() if name in lacking)
        yield f"Reduced certificate. For {which(reduced)} it lacks: {named}."


def warn_of_pools(lineage: Iterable[SettledTask]) -> Iterator[str]:
    """Yield a warning for each task whose pool had less stake than it required, and for each whose verifiers were
    replaced. Yield one for all whose pools are only upper bounds."""
    lineage = list(lineage)
    yield from _warn_of_upper_bounds([task for task in lineage if task.drawn and task.recomputes])
    for task in lineage:
        if task.replaced:
            yield f"For task {show_hash(task.id[:8])}, {describe_replaced(task.replaced)}"
        if task.drawn and task.drawn.waited_out:
            yield (
                f"Task {show_hash(task.id[:8])} required a pool with {show_amount(task.drawn.required, 'up')} of "
                "verifier stake. Less was available, and it was audited by the verifiers that were there."
            )


def _warn_of_upper_bounds(recomputing: list[SettledTask]) -> Iterator[str]:
    def name(chosen: list[SettledTask]) -> str:
        others = f" and {count(len(chosen) - 1, 'other')}" if len(chosen) > 1 else ""
        return f"task {show_hash(chosen[0].id[:8])}{others}"

    if deep := [task for task in recomputing if task.is_deep]:
        yield (
            f"For {name(deep)}, the pool of verifiers is an upper bound. The chain knows only a part of the memory "
            "that so large a program needs, so it may have counted verifiers that could not run it."
        )
    if unknown := [task for task in recomputing if task.is_deep is None]:
        yield (
            f"For {name(unknown)}, the pool of verifiers may be only an upper bound. That depends on the size of a "
            "program, which the certificate lacks."
        )


def list_partly_traced(certified: Certified) -> list[SettledTask]:
    """Return the tasks with origins that are not shown to cover every tensor which the init program reads."""

    @cache  # thousands of tasks may share a few large programs
    def count_read(root: bytes) -> int | None:
        init = certified.programs.get(root)
        return None if init is None else sum(source.kind == "state" for source in decode_interface(init).inputs)

    return [
        task
        for task in certified.lineage.values()
        if task.origins and sum(origin.tensors for origin in task.origins) != count_read(task.spec.init_program)
    ]
