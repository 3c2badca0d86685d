"""Adding an evaluation to the certified folder of its weights (`solvent.certificates.scores`)."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from solvent.certificates.card import with_text_count
from solvent.certificates.collecting import collect_evidence
from solvent.certificates.evidence import AnyEvidence
from solvent.certificates.folder import read_file
from solvent.certificates.model_index import KEY, has_other_index, with_index
from solvent.certificates.records import Certified, verify_evidence
from solvent.certificates.scores import (
    FOLDER,
    Score,
    encode_score,
    list_statements,
    name_results,
    name_statement,
    name_texts,
    prove_score,
    read_statement,
    verify_score,
    with_texts,
)
from solvent.certificates.statement import CARD_FILE, CERTIFICATE_FILE, MAX_BYTES, encode_statement, parse_statement
from solvent.certificates.texts import Text, encode_texts
from solvent.certificates.verifying import find_weights_file
from solvent.certificates.weights import Leaf, read_model_leaves
from solvent.client import Client
from solvent.machine.atomic_files import write_atomically
from solvent.ml.training.saved_models.companions import sha256_of
from solvent.ml.training.saved_models.folder_update import back_up, validate_target
from solvent.ml.training.tensors import ArtifactError


def list_evaluations(folder: Path) -> list[str]:
    """Return the relative paths of a folder's evaluation statements."""
    return list_statements(f"{FOLDER}/{path.name}" for path in (folder / FOLDER).glob("*"))


def read_certified(folder: Path) -> Certified:
    """Return what a folder's certificate proves. Raises `InvalidCertificate`."""
    return verify_evidence(parse_statement(read_file(folder, CERTIFICATE_FILE, MAX_BYTES)).evidence)


def read_leaves(folder: Path) -> dict[str, Leaf]:
    """Return the leaves of the model in a certified folder. Raises `InvalidCertificate`."""
    return read_model_leaves(find_weights_file(folder), read_certified(folder))


def add_evaluation(  # noqa: PLR0913 - an evaluation, and where it goes
    client: Client,
    task_id: bytes,
    scorer: str,
    results: bytes,
    dataset: str,
    folder: Path,
    warn: Callable[[str], None],
    drafts: Sequence[Text] = (),
) -> None:
    """Write an evaluation's results and statement, and enter its score in the card. Raises `SolventError`.

    :param drafts: its rows, if they are generated texts.
    """
    path = name_statement(task_id)
    evidence = read_statement(folder, path).evidence if path in list_evaluations(folder) else None
    if evidence is None or not verify_evidence(evidence).last.checkpoints:  # otherwise the chain may have less by now
        evidence = collect_evidence(client, task_id)
    write_score(evidence, scorer, results, dataset, folder, warn, drafts)


def write_score(
    evidence: AnyEvidence,
    scorer: str,
    results: bytes,
    dataset: str,
    folder: Path,
    warn: Callable[[str], None],
    drafts: Sequence[Text] = (),
) -> None:
    """Do as `add_evaluation` for the evaluation with this evidence, which may be local."""
    model = read_leaves(folder)
    earlier = _read_scores(folder, model)
    score = prove_score(verify_evidence(evidence), scorer, results, model, dataset)
    path = score.path
    try:
        (folder / FOLDER).mkdir(exist_ok=True)
        if (folder / FOLDER).is_symlink():
            raise ArtifactError(f"{folder / FOLDER} is a link, not a folder; remove it")
        if drafts:
            write_atomically(folder / name_texts(path), encode_texts(drafts))
        score = with_texts(folder, score)
        write_atomically(folder / name_results(path), results)
        write_atomically(folder / path, encode_score(score, evidence))
        by_path = {other.path: other for other in (*earlier, score)}
        _write_index(folder, [by_path[path] for path in sorted(by_path)], earlier, warn)
    except OSError as error:
        raise ArtifactError(f"cannot write to {folder}: {error.strerror}") from None


def restore_index(folder: Path, warn: Callable[[str], None]) -> None:
    """Enter a folder's scores in its card, after that was written again. Raises `SolventError` or `OSError`."""
    if list_evaluations(folder):
        scores = _read_scores(folder, read_leaves(folder))
        _write_index(folder, scores, scores, warn)


def remove_scores(folder: Path, warn: Callable[[str], None]) -> None:
    """Move a folder's scores to a backup, and take them out of its card. Raises `SolventError`."""
    statements = list_evaluations(folder)
    if not statements:
        return
    named = (*statements, *map(name_results, statements), *map(name_texts, statements))
    paths = [path for path in named if (folder / path).is_file()]
    try:
        _write_index(folder, [], _read_scores(folder, read_leaves(folder)), warn)
        backup = back_up(folder, paths)
        for path in paths:
            validate_target(folder, path)
            (folder / path).unlink()
    except OSError as error:
        raise ArtifactError(f"cannot write to {folder}: {error.strerror}") from None
    warn(f"Removed the scores from {folder}, so evaluate the model again. The earlier ones are in {backup}")


def _read_scores(folder: Path, model: Mapping[str, Leaf]) -> list[Score]:
    return [verify_score(folder, read_statement(folder, path), model) for path in list_evaluations(folder)]


def _write_index(folder: Path, scores: Sequence[Score], earlier: Sequence[Score], warn: Callable[[str], None]) -> None:
    """Replace the ``earlier`` scores in the card. The certificate keeps the digest of a card that nobody has edited."""
    if not (folder / CARD_FILE).is_file():
        return
    statement = parse_statement(read_file(folder, CERTIFICATE_FILE, MAX_BYTES))
    content = read_file(folder, CARD_FILE)
    card = content.decode(errors="surrogateescape")
    is_edited = sha256_of(content) != statement.digests.get(CARD_FILE)
    if is_edited and has_other_index(card, earlier) and has_other_index(card, scores):
        warn(f"{folder / CARD_FILE} has a {KEY} of its own, so it lacks the score. Remove that, and repeat this.")
        return
    updated = with_text_count(with_index(card, scores), scores).encode(errors="surrogateescape")
    write_atomically(folder / CARD_FILE, updated)
    if not is_edited:
        digests = statement.digests | {CARD_FILE: sha256_of(updated)}
        text = encode_statement(digests, verify_evidence(statement.evidence), statement.evidence)
        write_atomically(folder / CERTIFICATE_FILE, text)
