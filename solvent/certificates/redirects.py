"""Finding the settings in a covered configuration that may send a loader to files or code that nothing covers.

The chain fixes a configuration's text, but the submitter wrote it. ``"transformers_weights": "other.safetensors"``
would make the certified weights irrelevant. Numbers and Booleans name nothing, so the rules are about text:

- A tokenizer's settings are the arguments of its constructor, which opens some of them relative to the working
  directory. So text is accepted only under the keys in `TEXT_KEY` and `TOKENIZER_KEY`.
- Each architecture has keys of its own, such as ``hidden_act``. So outside `TEXT_KEY`, other configurations may have
  only text that is neither a path, a repository nor the name of a file that the publisher may edit.

No rule looks at the folder, so removing a file cannot satisfy one.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import Any

from solvent.certificates.evidence import InvalidCertificate
from solvent.certificates.folder import HARMLESS, INPUTS_FOLDER
from solvent.certificates.parsing import parse_json

ADAPTER_CONFIG = "adapter_config.json"
MODULES_FILE = "modules.json"
TOKENIZER_FILE = "tokenizer.json"
TOKENIZER_CONFIG = "tokenizer_config.json"
SPECIAL_TOKENS_FILE = "special_tokens_map.json"
"""Transformers takes any entry of this file as a setting of the tokenizer."""
BASE_KEY = "base_model_name_or_path"

MAX_KEY_LENGTH = 1024
"""A key is matched again for each entry of its list, so a longer one could keep the check busy for hours."""
TEXT_KEY = re.compile(
    r"""
      \w*_tokens? | added_tokens_decoder | mask_token_sent | never_split | skiplist_words | word_weights
    | (chat|response)_template | response_schema | prompts | prefix | stop_strings
    | id2label | label2id | _name_or_path | revision
    """,
    re.ASCII | re.VERBOSE,
)
"""The keys under which everything is text for the model, or a label."""
TOKENIZER_KEY = re.compile(
    r"""
      (tokenizer|processor)_class | backend | model_input_names | errors | prepend_scheme | wordpieces_prefix
    | (padding|truncation)_side | truncation_strategy | token_type_ids_pattern | (sub)?word_tokenizer_type
    | (src|tgt|source|target|phonemizer)_lang | langs | id2lang | lang(uage)?_codes | language | task
    | phonemizer_backend | replace_word_delimiter_char | _commit_hash | _from_pipeline
    """,
    re.ASCII | re.VERBOSE,
)
"""The other settings of Transformers' tokenizers whose text is never opened."""
TABLE_KEYS = ("vocab", "merges", "entity_vocab")
"""The keys whose value is data if it is a list or an object, and a path if it is text."""
ARGUMENTS_KEY = re.compile(r"(model|tokenizer|processor|config)_(kw)?args")
"""The keys under which a Sentence Transformer's module keeps arguments for ``from_pretrained``."""
LOCATION_KEY = re.compile(r"transformers_weights|custom_pipelines|auto_map|subfolder|.+_(files?|path|dir)")
"""The keys under which even a plain word is a file, a folder or a repository. Code is never covered."""
ACTIVATION_KEYS = ("activation_function", "activation_fn")
ACTIVATION = re.compile(r"\w+|torch\.nn\.(modules\.\w+\.)?[A-Z]\w*", re.ASCII)
"""A name, or a layer of PyTorch. Sentence Transformers replaces any other class by its default."""
MODULE_CLASS = re.compile(r"sentence_transformers(\.\w+)+", re.ASCII)
MODULE_FOLDER = re.compile(rf"(?!{INPUTS_FOLDER}(/|$))(\w[\w-]*(/\w[\w-]*)*)?", re.ASCII | re.IGNORECASE)
VOCABULARY_PATH = re.compile(rb'"(?:v|\\u0076)(?:o|\\u006[fF])(?:c|\\u0063)(?:a|\\u0061)(?:b|\\u0062)"\s*+:\s*+"')
"""A key ``vocab`` with text as its value, however JSON spells it. Within a string, each quote would be escaped."""


def is_configuration(path: str) -> bool:
    """Return whether a file has settings, as opposed to a vocabulary or a template."""
    name = posixpath.basename(path).lower()
    return name in (MODULES_FILE, SPECIAL_TOKENS_FILE) or (name.endswith(".json") and "config" in name)


def find_redirects(path: str, document: Any) -> list[str]:
    """Return the keys of a parsed configuration that may point outside the covered files.

    :raises InvalidCertificate: The document does not have the shape that a loader expects.
    """
    name = posixpath.basename(path).lower()
    if name == MODULES_FILE:
        return sorted(set(_find_foreign_modules(document)))
    if not isinstance(document, dict):
        raise InvalidCertificate(f"{path} is not a JSON object")
    if path == ADAPTER_CONFIG:  # every adapter has a base, and the findings name it
        document = {key: value for key, value in document.items() if key != BASE_KEY}
    keys = set(_find_locations(document, name.endswith((TOKENIZER_CONFIG, SPECIAL_TOKENS_FILE))))
    if "structure" in document and not _are_library_modules(document.get("types", {})):
        keys.add("types")
    return sorted(keys)


def has_vocabulary_path(tokenizer: bytes) -> bool:
    """Return whether a ``tokenizer.json`` has text in place of its vocabulary, which Transformers opens as a path.

    The file is searched, since it may be too large to parse within the limits.
    """
    return VOCABULARY_PATH.search(tokenizer) is not None


def is_hub_name(name: str) -> bool:
    """Return whether a text has the form of a model's name on the Hugging Face Hub, and not that of a weights file."""
    has_form = re.fullmatch(r"(\w[\w.-]{0,95}/)?\w[\w.-]{0,95}", name, re.ASCII)
    return has_form is not None and not name.endswith(".safetensors")


def read_base_name(adapter_config: str) -> str:
    """Return the base model that an adapter's configuration names; empty if it names none."""
    try:
        document = parse_json(adapter_config.encode(), ADAPTER_CONFIG)
    except InvalidCertificate:
        return ""
    name = document.get(BASE_KEY) if isinstance(document, dict) else None
    return name if isinstance(name, str) else ""


def _find_locations(settings: dict[str, Any], is_tokenizer: bool) -> Iterator[str]:
    """Yield the keys, at any depth, whose values are not known to be harmless."""
    pending = [(key, value, is_tokenizer) for key, value in settings.items()]
    while pending:
        key, value, is_argument = pending.pop()
        if len(key) > MAX_KEY_LENGTH:
            yield key
            continue
        is_table = key in TABLE_KEYS and not isinstance(value, str)
        if not value or isinstance(value, int | float) or is_table or TEXT_KEY.fullmatch(key):
            continue
        if is_argument and TOKENIZER_KEY.fullmatch(key):
            continue
        if isinstance(value, list):
            pending += [(key, entry, is_argument) for entry in value]
        elif LOCATION_KEY.fullmatch(key):
            yield key
        elif isinstance(value, dict):
            has_arguments = is_argument or bool(ARGUMENTS_KEY.fullmatch(key))
            pending += [(inner_key, entry, has_arguments) for inner_key, entry in value.items()]
        elif is_argument or not _is_plain_text(key, value):
            yield key


def _is_plain_text(key: str, text: str) -> bool:
    if key in ACTIVATION_KEYS and not ACTIVATION.fullmatch(text):
        return False
    # A backslash separates the parts of a path on Windows, but is also common in an adapter's patterns.
    components = text.lower().split("\\")
    return "/" not in text and not HARMLESS.fullmatch(components[-1]) and INPUTS_FOLDER not in components


def _are_library_modules(types: Any) -> bool:
    """Return whether a `Router` loads only the library's classes, and only from folders below its own."""
    if not isinstance(types, dict):
        return False
    return not any(_find_foreign_modules([{"path": path, "type": kind} for path, kind in types.items()]))


def _find_foreign_modules(modules: Any) -> Iterator[str]:
    if not isinstance(modules, list) or not all(isinstance(module, dict) for module in modules):
        raise InvalidCertificate(f"{MODULES_FILE} is not a list of modules")
    for module in modules:
        for key, pattern in (("type", MODULE_CLASS), ("path", MODULE_FOLDER)):
            if not isinstance(module.get(key), str) or not pattern.fullmatch(module[key]):
                yield key
