"""`verify_folder`: every check of a model's folder that needs neither the data nor a replay.

What is covered follows from the certified tasks, never from the certificate's subjects, which anybody can edit.
"""

from __future__ import annotations

import os
import posixpath
import re
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from solvent.certificates.claims import COMPUTATION, CONFIGURATION, TRAINING, WEIGHTS, Claim, decide_verdict, examining
from solvent.certificates.evidence import InvalidCertificate, LocalEvidence, NotChecked, quote, require
from solvent.certificates.findings import OUTDATED_FORMAT, Findings, describe_training, show_some
from solvent.certificates.folder import (
    INPUTS_FOLDER,
    MAX_FILE_BYTES,
    OR_LINKED,
    Listing,
    list_others,
    read_file,
    refuse_parent,
    require_file,
    scan_folder,
    validate_digest,
)
from solvent.certificates.folder import hash_file as hash_file
from solvent.certificates.folder_scores import Anchor, doubt_unscored_tensors, report_index, verify_scores
from solvent.certificates.objections import read_accept
from solvent.certificates.parsing import MAX_JSON_BYTES, parse_json
from solvent.certificates.records import WITHOUT_CHAIN, Certified
from solvent.certificates.redirects import (
    ADAPTER_CONFIG,
    MODULES_FILE,
    TOKENIZER_FILE,
    find_redirects,
    has_vocabulary_path,
    is_configuration,
    read_base_name,
)
from solvent.certificates.scores import Score, list_statements, name_results, name_texts
from solvent.certificates.stamps import find_malformed_stamps
from solvent.certificates.standings import has_training
from solvent.certificates.statement import (
    CARD_FILE,
    CERTIFICATE_FILE,
    MAX_BYTES,
    SCALARS_FILE,
    Statement,
    build_claims,
    parse_statement,
    validate_claims,
)
from solvent.certificates.steps import read_ends
from solvent.certificates.tokens import validate_counter
from solvent.certificates.trust import confirm_with_node, describe_offline_trust, read_hash, validate_origin
from solvent.certificates.validation import ProgramBudget, verify_tasks
from solvent.certificates.weights import (
    MAX_WEIGHTS_BYTES,
    Weights,
    is_format_outdated,
    read_file_format,
    read_model_leaves,
    validate_complete,
    verify_weights,
)
from solvent.client import Client
from solvent.formats.model_format import (
    ADAPTER_FILE,
    ALTERED_MODEL,
    CONFIG_FILES,
    MODEL_CONFIG,
    MODEL_FILE,
    PLAIN,
    ModelFormat,
)
from solvent.runtime.commitments import tensor_root
from solvent.runtime.errors import ProgramError
from solvent.runtime.known_answers import WrongLibrary

FIRST_MODULE = re.compile(r"(model\.)?0\.(auto_)?model\.")
"""How the names of a Sentence Transformer's tensors begin. Without its modules, a loader guesses the pooling."""
FIRST_EMBEDDING = re.compile(FIRST_MODULE.pattern + r"(embeddings\.word_embeddings|embed_tokens)\.")
"""What tells a Sentence Transformer's plain ``state_dict`` from that of any other ``Sequential``."""
TRANSFORMER_SETTINGS = "sentence_bert_config.json"
"""The file of a Transformer module. A `Router` keeps that module in a subfolder, and looks for its weights there."""
UNANCHORED = (
    "Anybody can start a chain, so only a complete replay can confirm these weights, or a --genesis hash, "
    "--checkpoint or --url that you trust."
)
WITHOUT_WITNESS = "The folder was made without a chain, so only a complete replay can confirm these weights."
LOADS_DIFFERENTLY = (
    "The library loads this folder as another model than the one that was trained: the submitter's code changed a "
    "layer, a setting, the tokenizer or an adapter's base in a way that is not saved. Get that code from the "
    f"submitter, and accept it with --allow {ALTERED_MODEL}."
)


@dataclass(frozen=True)
class Verified:
    """A folder whose weights are certified.

    :ivar certified: The chain, if there was one, and the tasks that made the model.
    :ivar weights: The names of the certified and the uncertified tensors.
    :ivar scalars: The table of the numbers that change from step to step, such as learning rates, if the folder has it.
    :ivar findings: The details of the `claims`, as sentences: what is ``established``, ``assumed`` and ``unconfirmed``,
        and the ``warnings``.
    :ivar uncovered: The paths that the task did not record, and that a loader such as ``from_pretrained`` might read.
        Paths that you accepted with ``allow`` are listed too.
    :ivar harmless: The other paths that the task did not record, such as the model card and the licence.
    :ivar missing: The files of the tokenizer or processor that the task recorded and the folder lacks.
    :ivar scores: The settled evaluations of these weights. An evaluation's submitter chose its program, so a score may
        not measure what its name says.
    """

    folder: Path
    certified: Certified
    weights: Weights
    scalars: bytes | None
    findings: Findings
    uncovered: list[str] = field(default_factory=list)
    harmless: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    scores: list[Score] = field(default_factory=list)

    @property
    def claims(self) -> list[Claim]:
        """What the folder claims, each with its standing. Even a verified folder has claims that nobody has checked."""
        return self.findings.claims

    @property
    def ok(self) -> bool:
        """Whether the folder is verified: no claim is false or unconfirmed."""
        return decide_verdict(self.claims) == "verified"

    @property
    def accepted(self) -> list[str]:
        """The names in ``accept`` that apply to this folder. The verdict holds only apart from these."""
        return list(dict.fromkeys(objection.name for objection in self.findings.accepted))


class Unconfirmed(InvalidCertificate):
    """Nothing in the folder was found false, but something is in doubt. ``verified`` has the details."""

    def __init__(self, verified: Verified) -> None:
        reasons = " ".join(verified.findings.unconfirmed)
        certified = "the weights are certified, but " if verified.findings.trusts_chain else ""
        super().__init__(f"{certified}the folder is not verified. {reasons}")
        self.verified = verified


def verify_folder(  # noqa: PLR0913
    folder: Path | str,
    genesis: bytes | str | None = None,
    checkpoint: bytes | str | None = None,
    client: Client | None = None,
    now: float | None = None,
    *,
    allow: Collection[str] = (),
    accept: Collection[str] = (),
    accept_unconfirmed: bool = False,
) -> Verified:
    """Verify a model's folder against its certificate. Give at least one of ``genesis``, ``checkpoint``, ``client``.

    Without a chain that you trust, and for a folder that was made without one, use `solvent.verify_by_replay`.

    :param folder: A folder that ``solvent task result --folder`` wrote. It need not be trusted.
    :param genesis: The network's genesis hash, as bytes or in hex, from a trusted source.
    :param checkpoint: The hash of a trusted block. Without ``client``, it must be one that the certificate contains.
    :param client: A connection to a node. The certificate is then also compared with the chain, at that node's latest
        finalized block. Without a client, nothing is sent.
    :param now: The time, in seconds since 1970. Default: the system clock.
    :param allow: Relative paths of doubtful files that you accept. A file is doubtful if the task did not record it, or
        if a setting in it may point to other files or code. A recorded file that was changed always fails.
    :param accept: The findings that you accept, by name: ``"development"`` (anybody can sign the chain's blocks),
        ``"old-block"`` (the trusted block is older than the unbonding period) and ``"unaudited"`` (no verifier that is
        independent of the publisher audited a task). Otherwise each leaves the folder unconfirmed.
    :param accept_unconfirmed: Return a result whose ``ok`` is false, instead of raising `Unconfirmed`.
    :raises Unconfirmed: Nothing is false, but something in the folder is not confirmed.
    :raises NotChecked: Nothing could be checked.
    :raises InvalidCertificate: A check failed. The message names the cause.
    :raises ClientError: The node is unreachable, or follows another chain.
    """
    folder = Path(folder)
    now = time.time() if now is None else now
    anchor = Anchor(read_hash(genesis, "genesis"), read_hash(checkpoint, "checkpoint"), client, now)
    names = read_accept(accept)
    with _excusing_machine(), _refuting_programs():
        statement = _read_statement(folder)
        if not isinstance(statement.evidence, LocalEvidence):
            validate_origin(statement.evidence, anchor.genesis, anchor.checkpoint, client)
        elif anchor.is_named:
            raise NotChecked(WITHOUT_CHAIN)
        verified = _verify_statement(folder, statement, anchor, allow, names)
    if not verified.ok and not accept_unconfirmed:
        raise Unconfirmed(verified)
    return verified


def verify_unanchored(folder: Path, allow: Collection[str] = (), accept: Collection[str] = ()) -> Verified:
    """Check only that a folder agrees with itself. Only a replay then verifies it. Raises as `verify_folder`."""
    anchor, names = Anchor(None, None, None, time.time()), read_accept(accept)
    with _excusing_machine(), _refuting_programs():
        return _verify_statement(folder, _read_statement(folder), anchor, allow, names)


def claims_chain(folder: Path) -> bool:
    """Return whether a folder has a readable certificate that is of a chain."""
    try:
        with _excusing_machine():
            return not isinstance(_read_statement(folder).evidence, LocalEvidence)
    except InvalidCertificate:
        return False


def _verify_statement(
    folder: Path, statement: Statement, anchor: Anchor, allow: Collection[str], accept: frozenset[str]
) -> Verified:
    budget = ProgramBudget()
    certified = verify_tasks(statement.evidence, budget)
    validate_claims(statement.claims, build_claims(certified), "predicate", certified.is_local)
    if anchor.client is not None:
        confirmation = confirm_with_node(certified, anchor.client, anchor.checkpoint, anchor.now)
        trust: Findings = confirmation
        certified = confirmation.certified
    elif anchor.is_named:
        trust = describe_offline_trust(certified, anchor.checkpoint, anchor.now)
    else:
        trust = Findings(unreplayed={WEIGHTS: WITHOUT_WITNESS if certified.is_local else UNANCHORED})
    allowed = {Path(name).as_posix() for name in ([allow] if isinstance(allow, str) else allow)}
    entries = scan_folder(folder)
    evaluations = list_statements(entries)
    verified = _verify_files(folder, entries, statement.digests, certified, allowed, anchor.is_named)
    findings = verified.findings
    findings.established += trust.established
    findings.assumed[:0] = trust.assumed
    findings.warnings += trust.warnings
    findings.unreplayed |= trust.unreplayed
    findings.objections += trust.objections
    findings.accept = accept
    if evaluations:
        model = read_model_leaves(folder / verified.weights.model_format.weights_file, certified)
        verified.scores.extend(verify_scores(folder, evaluations, model, certified, anchor, findings, budget))
        doubt_unscored_tensors(verified.scores, verified.weights, findings)
    if verified.scores and not has_training(certified):  # its scores are all its computation, and have their own
        findings.objections = [objection for objection in findings.objections if objection.subject != COMPUTATION]
    if CARD_FILE in verified.harmless:
        report_index(folder, verified.scores, allowed, findings)
    return verified


@contextmanager
def _excusing_machine() -> Iterator[None]:
    """Raise `NotChecked` for a fault of the reader's machine, which says nothing about the folder."""
    try:
        yield
    except OSError as error:
        raise NotChecked(f"cannot read {quote(str(error.filename))}: {error.strerror}") from None
    except MemoryError:
        raise NotChecked("this machine ran out of memory") from None
    except WrongLibrary as error:
        raise NotChecked(str(error)) from None


@contextmanager
def _refuting_programs() -> Iterator[None]:
    """Raise `InvalidCertificate` for a malformed program. One beyond the `ProgramBudget` fails only when it is read."""
    try:
        yield
    except ProgramError as error:
        raise InvalidCertificate(f"a program in the certificate is malformed: {quote(str(error))}") from None


def find_weights_file(folder: Path) -> Path:
    """Return the file with the weights that a folder's certificate covers. Raises `InvalidCertificate`."""
    return folder / _name_weights_file(_read_statement(folder).digests)


def _read_statement(folder: Path) -> Statement:
    refuse_parent(folder, CERTIFICATE_FILE)
    return parse_statement(read_file(folder, CERTIFICATE_FILE, MAX_BYTES))


def _name_weights_file(subjects: Collection[str]) -> str:
    return ADAPTER_FILE if ADAPTER_FILE in subjects else MODEL_FILE


def _verify_files(
    folder: Path,
    entries: Mapping[str, os.DirEntry[str]],
    subjects: Mapping[str, str],
    certified: Certified,
    allowed: set[str],
    is_anchored: bool,
) -> Verified:
    # Every limit is checked before a large weights file is hashed, so that a refusal never waits for that.
    path = require_file(folder, _name_weights_file(subjects), MAX_WEIGHTS_BYTES)
    is_small = path.stat().st_size <= MAX_FILE_BYTES
    if is_small:  # a wrong digest is the clearest cause
        try:
            _validate_digest(folder, path.name, subjects)
        except InvalidCertificate:
            validate_complete(path)
            raise
    model_format = read_file_format(path, certified)
    covered = {CERTIFICATE_FILE, SCALARS_FILE, path.name}
    covered |= {*model_format.files, *model_format.companions, *model_format.module_files}
    for name in sorted((covered & entries.keys()) - {path.name}):
        require_file(folder, name, MAX_JSON_BYTES if name in CONFIG_FILES else MAX_FILE_BYTES)
    optional = {SCALARS_FILE} - entries.keys()  # a download may skip *.bin, and only a replay needs it
    for name in sorted(subjects.keys() - {CARD_FILE, path.name, *optional}):
        with examining(_name_subject(name)):
            require(name in covered, f"the certificate lists {name}, but does not show that the task fixed it")
            _validate_digest(folder, name, subjects)
    with examining(CONFIGURATION):
        for name, text in sorted(model_format.files.items()):
            require(read_file(folder, name) == text.encode(), f"{name} is not the configuration that the task names")
        missing = _verify_companions(folder, model_format)
    with examining(TRAINING):
        scalars = _read_scalars(folder, certified)
    weights = verify_weights(path, certified, model_format)
    if not is_small:
        _validate_digest(folder, path.name, subjects)
    validate_counter(weights.counter)
    evaluations = list_statements(entries)
    others = list_others(
        entries, {*covered, *evaluations, *map(name_results, evaluations), *map(name_texts, evaluations)}
    )

    findings = describe_training(certified, weights, read_ends(folder, certified), is_anchored)
    if missing:
        findings.doubt(
            CONFIGURATION,
            f"The folder lacks files that the task fixed, and the model is unusable without them: "
            f"{show_some(missing)}{OR_LINKED}. Get them from the submitter.",
        )
    _report_others(others, allowed, findings)
    for name, doubt in _list_doubts(folder, certified, weights, others.uncovered):
        if name in allowed:
            findings.allow(CONFIGURATION, f"{doubt} You allowed {quote(name)}.")
        else:
            findings.doubt(CONFIGURATION, doubt)
    if CARD_FILE in others.harmless:
        _report_card(folder, subjects, findings)
    return Verified(folder, certified, weights, scalars, findings, others.uncovered, others.harmless, missing)


def _name_subject(file: str) -> str:
    """Return the claim that a covered file belongs to."""
    if file == SCALARS_FILE:
        return TRAINING
    return CONFIGURATION if file in CONFIG_FILES else WEIGHTS


def _validate_digest(folder: Path, name: str, subjects: Mapping[str, str]) -> None:
    validate_digest(folder, name, subjects[name], f"{name} was changed: its SHA-256 digest differs", MAX_WEIGHTS_BYTES)


def _verify_companions(folder: Path, model_format: ModelFormat) -> list[str]:
    """Require that the companions in a folder are those that the task fixed, and return the missing ones."""
    missing = []
    for name, digest in sorted(model_format.companions.items()):
        if os.path.lexists(folder / name):
            validate_digest(folder, name, digest, f"{quote(name)} was changed: it is not the file that the task fixed")
        else:
            missing.append(name)
    return missing


def _read_scalars(folder: Path, certified: Certified) -> bytes | None:
    if not os.path.lexists(folder / SCALARS_FILE):
        return None
    spec = certified.last.spec
    scalars = read_file(folder, SCALARS_FILE, min(4 * spec.scalar_rows * len(spec.scalar_names), MAX_FILE_BYTES))
    is_named = tensor_root(scalars) == spec.scalars_root
    require(is_named, f"{SCALARS_FILE} is not the table of step scalars that the task names")
    return scalars


def _report_others(others: Listing, allowed: set[str], findings: Findings) -> None:
    if refused := [path for path in others.uncovered if path not in allowed]:
        findings.doubt(
            CONFIGURATION,
            f"The certificate does not cover these files, which may change what a loader does: {show_some(refused)}. "
            f"Remove them, move a script and its data to {INPUTS_FOLDER}/, or accept each with --allow.",
        )
    if accepted := [path for path in others.uncovered if path in allowed]:
        findings.allow(
            CONFIGURATION,
            f"You allowed these files, which the certificate does not cover: {show_some(accepted)}. With them, the "
            "folder may load as another model.",
        )


def _list_doubts(
    folder: Path, certified: Certified, weights: Weights, uncovered: Collection[str]
) -> Iterator[tuple[str, str]]:
    """Yield why a loader might not build the certified model from the covered files, each with the file concerned."""
    model_format = weights.model_format
    fixed = [*model_format.files, *model_format.companions]
    for name in fixed:
        if os.path.lexists(folder / name):  # a missing one is reported as such
            yield from ((name, doubt) for doubt in _inspect_settings(folder, name))

    # Removing a file that the task did not fix must not turn a folder into a verified one.
    absent = sorted({*_list_needed(certified, weights)} - {*fixed, *uncovered})
    for name in absent:
        doubt = f"The task fixed no {quote(name)}, and the folder has none. A loader may need it for this model."
        yield name, LOADS_DIFFERENTLY if name == ALTERED_MODEL else doubt
    if is_format_outdated(certified, model_format):
        yield ALTERED_MODEL, f"{OUTDATED_FORMAT} Accept that with --allow {ALTERED_MODEL}."
    if ADAPTER_CONFIG in model_format.files and model_format.weights_file != ADAPTER_FILE:
        yield ADAPTER_CONFIG, f"{quote(ADAPTER_CONFIG)} makes a loader look for an adapter, and none is certified."

    base = read_base_name(model_format.files.get(ADAPTER_CONFIG, ""))
    name = posixpath.normpath(base)
    if base and not Path(name).anchor and not name.startswith("..") and os.path.lexists(folder / name):
        yield name, f"A loader that runs in this folder takes its entry {quote(name)} for the adapter's base model."
    elif INPUTS_FOLDER in re.split(r"[/\\]", name.lower()) or _is_below(base, folder):
        yield name, f"The adapter's base model {quote(name)} may be files of this folder that nothing covers."


def _is_below(path: str, folder: Path) -> bool:
    place = Path(path).absolute()
    # On Windows, looking at another drive could connect to a server that the publisher has named.
    if not path or place.drive.lower() not in (folder.absolute().drive.lower(), folder.resolve().drive.lower()):
        return False
    return os.path.lexists(place) and folder.resolve() in Path(os.path.realpath(place)).parents


def _inspect_settings(folder: Path, name: str) -> Iterator[str]:
    """Yield why a covered file might make a loader fail, or read what is not covered."""
    keys: list[str] = []
    if posixpath.basename(name).lower() == TOKENIZER_FILE and has_vocabulary_path(read_file(folder, name)):
        keys = ["vocab"]
    elif is_configuration(name):
        try:
            document = parse_json(read_file(folder, name, MAX_JSON_BYTES), name)
            keys = find_redirects(name, document)
        except InvalidCertificate as error:
            yield f"Cannot tell what {quote(name)} makes a loader do: {quote(str(error))}."
            return
        if stamps := find_malformed_stamps(document):
            yield f"{quote(name)} has a malformed version, which a loader may refuse: {show_some(stamps)}."
    if keys:
        yield f"{quote(name)} may point a loader to files or code that are not certified: {show_some(keys)}."


def _list_needed(certified: Certified, weights: Weights) -> Iterator[str]:
    """Yield the files without which a loader would build another model, as far as the chain shows its library."""
    model_format = weights.model_format
    yield from model_format.unfixed
    # The chain does not show whether a private task's format had a configuration.
    is_hidden = certified.last.is_private and not certified.is_local and model_format != PLAIN
    if model_format.weights_file == ADAPTER_FILE:
        yield ADAPTER_CONFIG
    elif model_format.saved or model_format.files or is_hidden:
        yield MODEL_CONFIG
    # A format of release 0.4.0 lists no unfixed files, so only the tensors' names show the library.
    if any(map(FIRST_MODULE.match, model_format.saved.values())) or any(map(FIRST_EMBEDDING.match, weights.certified)):
        yield MODULES_FILE
    for name in model_format.companions:
        if name.endswith(f"/{TRANSFORMER_SETTINGS}"):
            yield posixpath.join(posixpath.dirname(name), MODEL_FILE)


def _report_card(folder: Path, subjects: Mapping[str, str], findings: Findings) -> None:
    card = folder / CARD_FILE
    if card.stat().st_size <= MAX_JSON_BYTES and hash_file(require_file(folder, CARD_FILE)) == subjects.get(CARD_FILE):
        # Whoever edits the card can also rewrite its digest.
        findings.assumed.append(f"You do not rely on {CARD_FILE}: it is the publisher's own text.")
    else:
        findings.warnings.append(f"{CARD_FILE} was edited: it is the publisher's own text, and is not certified.")
