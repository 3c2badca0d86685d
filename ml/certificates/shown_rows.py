"""The first rows that a folder publishes, as text for `solvent verify --verbose`.

Tokens are looked up in the folder's ``tokenizer.json``, without its library. That is enough to read them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

import numpy as np

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.evidence import quote
from solvent.certificates.folder import read_file
from solvent.certificates.parsing import count_json_values
from solvent.certificates.records import SettledTask
from solvent.certificates.redirects import TOKENIZER_FILE
from solvent.certificates.score_findings import name_score
from solvent.certificates.standings import has_training
from solvent.ml.training.saved_models.input_files import has_samples, read_samples
from solvent.ml.training.weights.start_weights import list_names
from solvent.runtime.vm.shuffle import sample_index

SHOWN_ROWS = 3
SHOWN_FIELDS = 6
SHOWN_VALUES = 6
SHOWN_CHARACTERS = 400
MAX_TOKENIZER_VALUES = 3_000_000
"""Enough for 262,144 tokens with 600,000 merges. Each value takes some eighty bytes of memory."""
TOKEN_IDS = "input_ids"
MASK = "attention_mask"
BYTE_TOKEN = re.compile(r"<0x([0-9A-F]{2})>")
WORD_START = "\N{LOWER ONE EIGHTH BLOCK}"
_VISIBLE = [byte for byte in range(256) if chr(byte).isprintable() and chr(byte) != " "]
_INVISIBLE = [byte for byte in range(256) if byte not in _VISIBLE]
BYTE_OF = {chr(byte): byte for byte in _VISIBLE} | {chr(256 + place): byte for place, byte in enumerate(_INVISIBLE)}
"""The alphabet of a byte-level tokenizer, which writes each invisible byte as a character from U+0100 on."""


@dataclass(frozen=True)
class Vocabulary:
    """The tokens by id, and whether they are in the alphabet of `BYTE_OF`, or are words without their spaces."""

    tokens: Mapping[int, str]
    is_byte_level: bool
    is_of_words: bool

    @classmethod
    def parse(cls, text: bytes) -> Vocabulary | None:
        """Read a stranger's ``tokenizer.json``. Return None if it is malformed, or has too many values."""
        if count_json_values(text) > MAX_TOKENIZER_VALUES:
            return None
        try:
            document = json.loads(text)
            vocab = document["model"]["vocab"]
            if isinstance(vocab, list):  # Unigram lists each token with its score
                vocab = {token: number for number, (token, _) in enumerate(vocab)}
            tokens = {number: str(token) for token, number in vocab.items()}
            tokens |= {token["id"]: str(token["content"]) for token in document.get("added_tokens", ())}
            is_byte_level = "ByteLevel" in json.dumps([document.get("decoder"), document.get("pre_tokenizer")])
            return cls(tokens, is_byte_level, document["model"].get("type") in ("WordPiece", "WordLevel"))
        except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
            return None

    def decode(self, ids: Iterable[int]) -> str:
        """Return the text of some tokens, with the special ones."""
        tokens = [self.tokens.get(number, f"<{number}>")[:SHOWN_CHARACTERS] for number in ids]
        if self.is_of_words:
            return " ".join(tokens).replace(" ##", "")
        return b"".join(map(self._encode, tokens)).decode(errors="replace")

    def _encode(self, token: str) -> bytes:
        if self.is_byte_level and BYTE_OF.keys() >= set(token):
            return bytes(BYTE_OF[letter] for letter in token)
        if byte := BYTE_TOKEN.fullmatch(token):
            return bytes.fromhex(byte[1])
        return token.replace(WORD_START, " ").encode(errors="replace")


def show_rows(verified: Verified) -> Iterator[str]:
    """Yield a line for each of the first rows of the training and of each score, if the folder has them."""
    owners = {name_score(score): score.task for score in verified.scores}
    if has_training(verified.certified):
        tasks = reversed(list(verified.certified.lineage.values()))
        first = next((task for task in tasks if has_samples(verified.folder, task.spec)), None)
        if first is not None:
            owners = {"training": first} | owners
    vocabulary = None
    if TOKENIZER_FILE in verified.weights.model_format.companions and TOKENIZER_FILE not in verified.missing:
        vocabulary = Vocabulary.parse(read_file(verified.folder, TOKENIZER_FILE))
    for owner, task in owners.items():
        try:
            yield from (f"{owner}: {show_row(row, vocabulary)}" for row in _read_first_rows(verified, task))
        except InvalidCertificate as error:
            yield f"{owner}: not shown, since {error}"


def _read_first_rows(verified: Verified, task: SettledTask) -> Iterator[dict[str, np.ndarray]]:
    spec = task.spec
    samples = read_samples(verified.folder, spec)
    if samples:
        for place in range(min(SHOWN_ROWS, spec.data.sample_count, spec.steps * spec.data.batch_size)):
            index = sample_index(spec.data, spec.first_step * spec.data.batch_size + place)
            yield {name: array[index, ...] for name, array in samples.items()}


def show_row(row: Mapping[str, np.ndarray], vocabulary: Vocabulary | None) -> str:
    """Return a row as one line that is safe in a terminal: its tokens as text, and the first of its other values."""
    texts = {}
    others = dict(row)
    for name, values in row.items():
        if vocabulary is not None and name.endswith(TOKEN_IDS) and values.dtype.kind in "iu":
            mask = others.pop(name.removesuffix(TOKEN_IDS) + MASK, None)
            ids = values[mask != 0] if mask is not None and mask.shape == values.shape else values
            texts[name] = _show_text(vocabulary.decode(ids[ids >= 0][: SHOWN_CHARACTERS + 1].tolist()))
    shown = texts | {name: _show_values(values) for name, values in others.items() if name not in texts}
    return list_names([f"{quote(name)} {text}" for name, text in shown.items()], SHOWN_FIELDS)


def _show_text(text: str) -> str:
    """`repr` escapes control characters, and leaves the letters of all languages readable."""
    return repr(text[:SHOWN_CHARACTERS]) + ("..." if len(text) > SHOWN_CHARACTERS else "")


def _show_values(values: np.ndarray) -> str:
    first = values.reshape(-1)[:SHOWN_VALUES].tolist()
    shown = " ".join(f"{value:.4g}" if isinstance(value, float) else str(value) for value in first)
    return f"{shown} ... (shape {list(values.shape)})" if values.size > SHOWN_VALUES else shown
