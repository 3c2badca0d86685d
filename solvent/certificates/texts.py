"""Generated texts in a model's folder: the rows of an evaluation, as one line of JSON each.

A text is drafted anywhere, and an evaluation with the scorer ``tokens`` counts how many of its tokens are the model's
best. The file needs no digest, since its lines must hash to the data root that the chain has for that task.
"""

from __future__ import annotations

import io
import json
import struct
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from solvent.certificates.evidence import InvalidCertificate, require
from solvent.certificates.parsing import parse_object
from solvent.runtime.commitments import tensor_root
from solvent.runtime.trees import root_of
from solvent.runtime.vm.job import DataSource, Field

FIELD_NAMES = ("input_ids", "shift_labels")
"""The tokens that the model reads, and the token that each position must predict."""
NO_TARGET = -100
MAX_POSITIONS = 2**23
"""The most positions in the rows of one evaluation of texts, with their padding. A reader hashes all of them."""
TOKEN_ID_RANGE = range(2**31)
Tokens = tuple[int, ...]


class Text(NamedTuple):
    """The token ids of a prompt and of its answer, including those at which the answer stopped."""

    prompt: Tokens
    answer: Tokens

    @property
    def inputs(self) -> Tokens:
        """The tokens that a model reads to predict the answer: all but the last."""
        return (self.prompt + self.answer)[:-1]


def encode_texts(texts: Iterable[Text]) -> bytes:
    """Return the content of a file of texts."""
    return "".join(json.dumps(text._asdict(), separators=(",", ":")) + "\n" for text in texts).encode()


def prove_texts(content: bytes, data: DataSource, path: str) -> tuple[Text, ...]:
    """Parse a stranger's file of texts. Raises `InvalidCertificate` unless they are exactly the rows of ``data``."""
    shape = data.fields[0].shape if data.fields else ()
    fields = tuple(Field(name=name, dtype="i32", shape=shape) for name in FIELD_NAMES)
    require(len(shape) == 1 and data.fields == fields, f"its task read no texts, so {path} is not certified")
    (width,) = shape
    require(data.sample_count * width <= MAX_POSITIONS, f"its texts have more than {MAX_POSITIONS:,} positions")

    changed = f"{path} was changed: its texts are not those that the task checked"
    texts = []
    for number, line in enumerate(islice(io.BytesIO(content), data.sample_count + 1), 1):
        text = _parse_text(line, f"line {number:,} of {path}")
        require(len(text.inputs) <= width, changed)
        texts.append(text)
    require(len(texts) == data.sample_count and root_of(_hash_fields(texts, width)) == data.root, changed)
    return tuple(texts)


def _parse_text(line: bytes, source: str) -> Text:
    match parse_object(line, source):
        case {"prompt": list(prompt), "answer": list(answer), **others} if prompt and answer and not others:
            if all(type(token) is int and token in TOKEN_ID_RANGE for token in prompt + answer):
                return Text(tuple(prompt), tuple(answer))
    raise InvalidCertificate(f"{source} is not the token ids of a prompt and an answer")


def _hash_fields(texts: Sequence[Text], width: int) -> Iterator[bytes]:
    row = struct.Struct(f"<{width}i")
    for text in texts:
        padding = width - len(text.inputs)
        inputs = text.inputs + (0,) * padding
        targets = (NO_TARGET,) * (len(text.prompt) - 1) + text.answer + (NO_TARGET,) * padding
        yield tensor_root(row.pack(*inputs))
        yield tensor_root(row.pack(*targets))
