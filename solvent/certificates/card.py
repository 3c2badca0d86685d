"""The model card: a ``README.md`` that says how a model was trained, and what was and was not checked.

Its publisher may edit it. Names in it come from the task's submitter, who may be a stranger to whoever writes the card,
so they are validated for the YAML front matter, and escaped for Markdown.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from solvent.certificates.claims import Claim
from solvent.certificates.evidence import InvalidCertificate, count, show_hash
from solvent.certificates.findings import Findings, show_some
from solvent.certificates.folder import read_file
from solvent.certificates.parsing import MAX_JSON_BYTES
from solvent.certificates.records import Certified
from solvent.certificates.report import name_subject, rests_on_workers
from solvent.certificates.scores import Score, count_texts
from solvent.certificates.standings import RETRIES, has_training, resumes_origin
from solvent.certificates.statement import CARD_FILE
from solvent.certificates.steps import accumulates
from solvent.formats.model_format import ADAPTER_FILE, ALTERED_MODEL, MODEL_FILE
from solvent.runtime.pallets.tasks import EXACT

INTRODUCTION = """\
# Model of Solvent task {short}

`{weights}` has the weights {origin}.
{check}
Rely on that command's output: this card is no part of the proof, and its publisher may edit it.
"""
BY_REPLAY = """\
This repeats the computation on your machine, bit for bit, and runs none of the publisher's Python:

    solvent verify . --replay all{base}
"""
BY_GENESIS = """\
`certificate.json` holds the proofs. To check them offline, run:

    solvent verify . --genesis GENESIS_HASH
"""
WITHOUT_ROWS = "The folder was written without its rows. Add `--task FILE`, with a script that gives them."
OWN_GENESIS = """\
Get the network's genesis hash from a source that you trust, not from this folder. The folder claims
`{genesis}`."""
OR_GENESIS = "To rely on the network and its workers instead, pass `--genesis GENESIS_HASH`."
NOT_CHECKED = """\
## Not checked

The certificate does not cover the model's safety, or the origin and licence of its data. Any score on this card is the
publisher's word until you recompute it. A replay checks only the computation. With the publisher's script and data,
`solvent verify --task FILE` also compares what was trained and scored.
"""
TEXTS = """
## Generated texts

`evaluations/` has {texts}: the publisher's program found each token to be the model's best.
To check that program, the prompts and the stops, and to get the benchmark's score, run lm-eval with
`solvent.ml.harness.SolventLM.from_folder(FOLDER, GENESIS_HASH)`.
"""
TEXTS_SECTION = re.compile(r"[\w, ]+".join(map(re.escape, TEXTS.split("{texts}"))))
REPOSITORY = re.compile(r"(?:\w[\w.-]{0,95}/)?\w[\w.-]{0,95}", re.ASCII)
REPLAY_BASE = re.compile(rf"--replay all --base ({REPOSITORY.pattern})\s*$", re.ASCII | re.MULTILINE)
HUB_HOST = "huggingface.co"
HUB_FILE = re.compile(r"/(.+?)/resolve/.+")
ENTITIES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "@": "&#64;"}
MARKUP = re.compile(r"[&<>@\\`*_\[\]{}|~$#]|:(?=//)|(?<=www)\.", re.IGNORECASE)
"""What starts HTML, emphasis, code, a formula or a link in the middle of a line, automatic links included."""
CODE_SPAN = re.compile(r"(`[^`]+`)")


@dataclass(frozen=True)
class CardDetails:
    """What a card says besides the findings. The certificate proves none of it.

    :ivar files: The paths of the folder's files, which show the library that loads it.
    :ivar missing: The paths of the files that the task fixed, and that the folder lacks.
    :ivar unfixed: The paths of the files that the model needs, and that its task could not fix.
    :ivar base_model: The hub repository of the base model; empty if it is unknown.
    :ivar hyperparameters: The submitter's statement, by title.
    :ivar final_loss: The last training loss that the solver reported.
    :ivar is_base_on_hub: Whether ``base_model`` is known to be a repository. An adapter may name a local folder.
    :ivar has_rows: Whether the publisher includes the rows that a replay needs.
    """

    files: Collection[str] = ()
    missing: Collection[str] = ()
    base_model: str = ""
    hyperparameters: Mapping[str, str] = field(default_factory=dict)
    final_loss: float | None = None
    unfixed: Collection[str] = ()
    is_base_on_hub: bool = False
    has_rows: bool = False


def render_card(
    certified: Certified, findings: Findings, weights_file: str = MODEL_FILE, details: CardDetails | None = None
) -> bytes:
    """Return the model card. What the chain does not prove is marked with who states it."""
    details = details or CardDetails()
    base_model = details.base_model if REPOSITORY.fullmatch(details.base_model) else ""
    stated = {"Base model": base_model, **details.hyperparameters} if base_model else details.hyperparameters
    missing = [describe_missing(details.missing)] if details.missing else []
    unfixed = [describe_unfixed(details.unfixed)] if details.unfixed else []
    is_trained = has_training(certified)
    recorder, submitter, solver = (
        ("certificate", "publisher", "run") if certified.is_local else ("chain", "submitter", "solver")
    )
    sections: dict[str, Iterable[str]] = {
        "What the certificate shows": _describe_claims(findings.claims),
        "Not confirmed": [*map(escape_markdown, missing), *map(_show_finding, [*unfixed, *findings.unconfirmed])],
        "Warnings": map(_show_finding, findings.warnings),
        f"Training, as the {recorder} records it": _describe_steps(certified) if is_trained else (),
        f"Training, as the {submitter} states it": (escape_markdown(f"{title}: {stated[title]}") for title in stated),
        f"Training, as the {solver} reported it": _describe_loss(details.final_loss) if is_trained else (),
        "Established": map(_show_finding, findings.established),
        "Assumed": map(_show_finding, findings.assumed),
    }
    made = "a training" if is_trained else "an evaluation"
    introduction = INTRODUCTION.format(
        short=show_hash(certified.last.id[:4]),
        origin=f"of {made} that ran without a chain"
        if certified.is_local
        else f"with which {made} settled on a Solvent network",
        check=_render_check(certified, base_model if details.is_base_on_hub else "", details.has_rows),
        weights=weights_file,
    )
    paragraphs = [
        _render_front_matter(base_model, _name_library({weights_file, *details.files, *details.missing})),
        introduction,
        *(_render_section(title, lines) for title, lines in sections.items()),
        _render_replay(certified, base_model if details.is_base_on_hub else "", details.has_rows),
        NOT_CHECKED,
    ]
    return "\n".join(filter(None, paragraphs)).encode()


def with_text_count(card: str, scores: Sequence[Score]) -> str:
    """Return a card that ends with the number of texts that these scores certify, if there are any."""
    texts = count_texts(scores)
    section = TEXTS.format(texts=count(texts, "certified text")) if texts else ""
    return TEXTS_SECTION.sub("", card) + section


def describe_missing(paths: Iterable[str]) -> str:
    """Say that a folder lacks files which its task fixed."""
    return (
        f"The folder lacks {', '.join(sorted(paths))}, which the task fixed and no node serves. The model is unusable "
        "without these files: ask the submitter for them."
    )


def describe_unfixed(paths: Collection[str]) -> str:
    """Say that a model needs files which its task could not fix."""
    if ALTERED_MODEL in paths:
        return "The library loads this folder as another model: ask the submitter for the code that changed the model."
    return (
        f"The model needs {show_some(sorted(paths))}, which the task could not fix. It is unusable without these "
        "files, and only the submitter has them."
    )


def find_base_model(certified: Certified, configuration: Mapping[str, str]) -> str:
    """Return the base model that a task's options or its ``configuration`` files name; empty if none does."""
    for task in certified.lineage.values():
        try:
            url = urlsplit(task.base_url)
        except ValueError:
            continue
        if url.netloc == HUB_HOST and (match := HUB_FILE.fullmatch(url.path)):
            return match[1]
    try:
        name = json.loads(configuration["adapter_config.json"])["base_model_name_or_path"]
    except (KeyError, TypeError, ValueError, RecursionError):
        return ""
    return name if isinstance(name, str) else ""


def escape_markdown(text: str) -> str:
    """Return text that a Markdown renderer shows as it is, on one line, in a list item."""
    escaped = _escape_inline(_make_visible(text).strip())
    # At the start of an item, these would open a nested list or a rule.
    return re.sub(r"^(\d*)([-+.)])", r"\1\\\2", escaped)


def _show_finding(sentence: str) -> str:
    """Escape a finding, but keep its code spans, in which it quotes names."""
    pieces = CODE_SPAN.split(_make_visible(sentence))
    return "".join(piece if index % 2 else _escape_inline(piece) for index, piece in enumerate(pieces))


def _make_visible(text: str) -> str:
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in text)


def _escape_inline(text: str) -> str:
    return MARKUP.sub(lambda match: ENTITIES.get(match[0], "\\" + match[0]), text)


def _name_library(files: Collection[str]) -> str:
    if "modules.json" in files:
        return "sentence-transformers"
    if ADAPTER_FILE in files:
        return "peft"
    return "transformers" if "config.json" in files else "pytorch"


def _render_front_matter(base_model: str, library: str) -> str:
    # Without the quotes, YAML would read a name such as 1.5 or null as another type.
    base_line = f"base_model: {json.dumps(base_model)}\n" if base_model else ""
    return f"---\n{base_line}library_name: {library}\ntags:\n- solvent\n---\n"


def _is_replayable(certified: Certified) -> bool:
    """Return whether a folder can have all that a replay of its tasks needs."""
    return all(task.spec.mode == EXACT and not task.is_private for task in certified.lineage.values())


def _render_command(repository: str) -> str:
    return BY_REPLAY.format(base=f" --base {repository}" if repository else "")


def _render_check(certified: Certified, repository: str, has_rows: bool) -> str:
    """Return the command that verifies a folder: a replay, unless that lacks inputs and a chain can stand in."""
    has_inputs = has_rows and _is_replayable(certified)
    if certified.chain is None:
        return _render_command(repository) + ("" if has_inputs else f"\n{WITHOUT_ROWS}")
    genesis = OWN_GENESIS.format(genesis=show_hash(certified.chain.genesis))
    return f"{_render_command(repository)}\n{OR_GENESIS}\n{genesis}" if has_inputs else f"{BY_GENESIS}\n{genesis}"


def _render_replay(certified: Certified, repository: str, has_rows: bool) -> str:
    """Return a section on the replay, unless the card begins with that."""
    if certified.is_local or has_rows or not _is_replayable(certified):
        return ""
    return f"## Replay\n\n{_render_command(repository)}\n{WITHOUT_ROWS}\n"


def read_card(folder: Path) -> str:
    """Return the text of a folder's card; empty if it cannot be read."""
    try:
        return read_file(folder, CARD_FILE, MAX_JSON_BYTES).decode(errors="replace")
    except (InvalidCertificate, OSError):
        return ""


def read_replay_base(folder: Path) -> str:
    """Return the hub model that a card's replay command has as ``--base``; empty if it has none."""
    found = REPLAY_BASE.search(read_card(folder))
    return found[1] if found else ""


def _render_section(title: str, lines: Iterable[str]) -> str:
    items = "".join(f"- {line}\n" for line in lines)
    return f"## {title}\n\n{items}" if items else ""


def _describe_claims(claims: Sequence[Claim]) -> Iterator[str]:
    for claim in claims:
        yield f"{name_subject(claim).capitalize()}: **{claim.standing.value}** ({_show_finding(claim.how)})"
    if rests_on_workers(claims):
        yield RETRIES


def _describe_steps(certified: Certified) -> Iterator[str]:
    parts = [certified.last]
    while parts[0].origins:
        if not resumes_origin(certified, parts[0]):
            return  # the spec of a merge says nothing about the training of its shards
        parts.insert(0, certified.lineage[parts[0].origins[0].base])
    first, *later = (part.spec for part in parts)
    last_step = first.first_step + first.steps + sum(spec.steps for spec in later)
    division = f", in {len(parts):,} tasks" if later else ""
    unit = "micro-batch" if accumulates(first) else "step"
    yield f"Last {unit} of the program: {last_step:,} of {first.scalar_rows:,}{division}"
    yield f"Stored samples in a {unit}: {first.data.batch_size:,} of {first.data.sample_count:,}"
    if plan := certified.plans.get(first.program):
        yield f"Step programs: {len(plan.programs)}, in a fixed order; a {unit} may read only a part of those samples"
    yield f"Mode: {escape_markdown(', '.join(sorted({task.spec.mode for task in certified.lineage.values()})))}"


def _describe_loss(loss: float | None) -> list[str]:
    return [] if loss is None else [f"Final loss: {loss:.4g} (the training loss of the last update)"]
