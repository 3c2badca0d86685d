"""The format of a small model's folder, with its settings and tokenizer."""

from __future__ import annotations

import hashlib
import json

from solvent.formats.model_format import ModelFormat, digest_names

PART = {"model_type": "clip", "transformers_version": "5.0"}
SETTINGS = {"alpha_pattern": {"a": 1, "b": 2}, "hidden_act": "silu", "transformers_version": "5.0", "text": PART}
STAMPED = "config_sentence_transformers.json"
TOKENIZER = {"vocab.txt": "good\nbad\n", "1_Pooling/config.json": "{}", STAMPED: '{"__version__": {"pytorch": "2"}}'}


def digest_texts(texts: dict[str, str]) -> dict[str, str]:
    return {name: hashlib.sha256(text.encode()).hexdigest() for name, text in texts.items()}


def configure(**changes: object) -> dict[str, str]:
    return {"config.json": json.dumps(SETTINGS | changes)}


FORMAT = ModelFormat(digest_names(["w"]), files=configure(), companions=digest_texts(TOKENIZER))
