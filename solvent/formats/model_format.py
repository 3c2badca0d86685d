"""How a task's model is saved: which tensors, under which names, and with which configuration files.

Only the submitter's code knows this. So the compiler stores it in the init program, in the names of metrics that
nothing reads. Whoever has the task's id gets it from the chain, and a certificate covers it with the program.
"""

from __future__ import annotations

import gc
import hashlib
import json
import re
import zlib
from base64 import b85decode, b85encode
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict, dataclass, field
from functools import cache
from typing import Any, TypeVar

from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.check import MAX_NAME, decode_program
from solvent.runtime.vm.operators_widening import HALF_FORMATS
from solvent.runtime.vm.program import Named, Node, Program

Value = TypeVar("Value")
MODEL_FILE, ADAPTER_FILE = "model.safetensors", "adapter_model.safetensors"
MODEL_CONFIG = "config.json"
CONFIG_FILES = ("adapter_config.json", MODEL_CONFIG, "generation_config.json")
PREFIX, DIGITS = "saved as ", 4
"""A metric's name is the prefix, its number, and a piece of the encoded format."""
PIECE = MAX_NAME - len(PREFIX) - DIGITS
MAX_ENCODED, MAX_JSON = 64 * 1024, 4 * 1024 * 1024
"""The most characters of an encoded format, and the most bytes that it may expand to."""
MAX_CONTAINERS = 100_000
"""The most lists and objects in a format's JSON. Each takes two bytes there, and some eighty in memory."""
MAX_VALUES = 300_000
"""The most commas in it. The names of the most tensors that a model can have need a twentieth of these."""
MAX_TRIED = 6
"""The most different formats of a lineage that are decoded. A few kilobytes of each may expand to `MAX_JSON`."""
MAX_COMPANIONS = 64
MAX_UNFIXED = 128
"""The most unfixed files that a format names. Any one of them keeps a folder from being verified."""
ALTERED_MODEL = "model_changes.py"
"""The unfixed file of a model that its library would rebuild differently. It stands for the code that altered it."""
OUTDATED_MARK = b"changed:"
"""In the salt of a continued task, its submitter's statement that the inherited format is not its model's. Such a task
has no init program in which to state a format."""
OUTDATED_MARK_OFFSET = 8
"""The bytes before the mark are for workers."""
COMPANION_PATH = re.compile(
    r"(?:\w[\w-]{0,63}/){0,2}\w[\w.-]{0,63}\.(?:json|txt|jinja|model|spm|tiktoken|codes|bpe|tokenizer)", re.ASCII
)
"""The paths that a companion may have. No suffix is that of code, a pickle or weights. A folder's name has no dot, so
it is neither ``..`` nor a file's name."""
RESERVED_PATH = re.compile(
    r"(?:generation_)?config\.json|certificate\.json|(?:.*/)?adapter_config\.json|.*\.index\..*", re.IGNORECASE
)
"""The paths that have another meaning in a model's folder, or that make a loader read other weights."""
MODULE_FOLDER = r"\d{1,3}_\w{1,59}"
MODULE_TENSOR = re.compile(rf"({MODULE_FOLDER})/(.+)", re.ASCII | re.DOTALL)
"""The saved name of a tensor that a Sentence Transformer's module keeps in its own folder: ``2_Dense/linear.bias``."""
MODULE_WEIGHTS = re.compile(rf"{MODULE_FOLDER}/{re.escape(MODEL_FILE)}", re.ASCII)
ADAPTER_NAME = "default"
"""The adapter that PEFT saves at the top of a folder. This is a part of its tensors' names in the model."""
HASH_HEX = re.compile(r"[0-9a-f]{64}")


@dataclass(frozen=True)
class ModelFormat:
    """How the model whose tensor names have the digest ``model`` (`digest_names`) is saved."""

    model: str
    transient: list[str] = field(default_factory=list)
    """The tensors that are no part of its ``state_dict``, such as rotary tables or DPO's reference model."""
    weights_file: str = MODEL_FILE
    saved: dict[str, str] = field(default_factory=dict)
    """For each tensor that ``save_pretrained`` writes, its name in the model. Empty for the whole ``state_dict``."""
    files: dict[str, str] = field(default_factory=dict)
    """The text of each configuration file."""
    companions: dict[str, str] = field(default_factory=dict)
    """The SHA-256, in hex, of each file of the tokenizer, the processor or a Sentence Transformer, by its relative
    POSIX path. Empty if the task fixed none, as private tasks and those of release 0.4.0. A `MODEL_CONFIG` that is too
    large for ``files`` is here too."""
    companions_blob: str = ""
    """The root, in hex, of a blob with those files. Nodes may evict it once the task has ended."""
    unfixed: list[str] = field(default_factory=list)
    """The files that a library needs to load the model, and that the task could not fix, such as a tokenizer's code."""

    @property
    def has_configuration(self) -> bool:
        """Whether the task fixed a configuration, as text or by its digest."""
        return bool(self.files) or MODEL_CONFIG in self.companions

    @property
    def preprocessing_files(self) -> dict[str, str]:
        """The ``companions`` besides the model's configuration."""
        return {path: digest for path, digest in self.companions.items() if path != MODEL_CONFIG}

    def select_state_dict(self, tensors: Mapping[str, Value]) -> dict[str, Value]:
        """Return those of a model's tensors that are in its ``state_dict``."""
        transient = set(self.transient)
        return {name: tensor for name, tensor in tensors.items() if _split(name)[0] not in transient}

    def select_saved(self, tensors: Mapping[str, Value]) -> dict[str, Value]:
        """Return a model's tensors as ``save_pretrained`` selects and names them."""
        if not self.saved:
            return self.select_state_dict(tensors)
        stored = {_split(name)[0]: name for name in tensors}
        return {theirs + _split(stored[ours])[1]: tensors[stored[ours]] for theirs, ours in self.saved.items()}

    def locate(self, name: str) -> tuple[str, str]:
        """Return the path of the file that has a saved tensor, and the tensor's name in that file."""
        match = MODULE_TENSOR.fullmatch(name) if self.saved else None
        return (f"{match[1]}/{MODEL_FILE}", match[2]) if match else (self.weights_file, name)

    @property
    def module_files(self) -> dict[str, str]:
        """The paths of the weights files besides ``weights_file``, each with the prefix of its tensors' saved names."""
        paths = {self.locate(name)[0] for name in self.saved} - {self.weights_file}
        return {path: path.removesuffix(MODEL_FILE) for path in sorted(paths)}

    def fits(self, names: Iterable[str]) -> bool:
        """Return whether this is the format of a model with these tensors."""
        plain = {_split(name)[0] for name in names}
        return self.model == digest_names(plain) and plain >= set(self.saved.values())

    def encode(self) -> str:
        """Return the format as printable ASCII."""
        fields = asdict(self)
        added = {name: fields.pop(name) for name in ("companions", "companions_blob")}
        if unfixed := fields.pop("unfixed"):
            added["unfixed"] = unfixed
        # These two streams are a part of the init program, and so of the task's id.
        streams = [fields, added] if self.companions or unfixed else [fields]
        compressed = (zlib.compress(json.dumps(stream, sort_keys=True).encode(), 9) for stream in streams)
        return b85encode(b"".join(compressed)).decode()


PLAIN = ModelFormat("")
"""The format of a model of which nothing is known: every tensor under its own name."""


def _split(name: str) -> tuple[str, str]:
    """Split a name into the plain one and its half-precision suffix, with the colon
    (`solvent.formats.half_precision`)."""
    plain, colon, suffix = name.rpartition(":")
    return (plain, colon + suffix) if plain and suffix in HALF_FORMATS else (name, "")


def digest_names(names: Iterable[str]) -> str:
    """Return a digest of a model's tensor names."""
    return hashlib.blake2b(json.dumps(sorted(names)).encode(), digest_size=8).hexdigest()


def with_outdated_mark(salt: bytes) -> bytes:
    """Return a task's salt with `OUTDATED_MARK`."""
    end = OUTDATED_MARK_OFFSET + len(OUTDATED_MARK)
    return salt[:OUTDATED_MARK_OFFSET] + OUTDATED_MARK + salt[end:]


def has_outdated_mark(salt: bytes) -> bool:
    """Return whether a task's salt has `OUTDATED_MARK`."""
    return salt.startswith(OUTDATED_MARK, OUTDATED_MARK_OFFSET)


def is_companion_path(path: str) -> bool:
    """Return whether a task may fix a file with this relative POSIX path beside its model."""
    return bool(COMPANION_PATH.fullmatch(path)) and not RESERVED_PATH.fullmatch(path)


def _has_valid_companions(model_format: ModelFormat) -> bool:
    """Return whether a task may fix a format's digests: their files can be written safely, on any file system."""
    companions = model_format.companions
    if len(companions) > MAX_COMPANIONS or len({path.lower() for path in companions}) < len(companions):
        return False
    if MODEL_CONFIG in companions and (MODEL_CONFIG in model_format.files or model_format.weights_file != MODEL_FILE):
        return False
    has_safe_paths = all(map(is_companion_path, model_format.preprocessing_files))
    return has_safe_paths and all(map(HASH_HEX.fullmatch, companions.values()))


def decode_format(text: str) -> ModelFormat | None:
    """Decode a format from any source; None if it is malformed, or names other files than a model's."""
    try:
        fields, rest = _read_stream(b85decode(text))
        added = {**_read_stream(rest)[0]} if rest else {}
        decoded = ModelFormat(
            **fields,
            companions=added.get("companions", {}),
            companions_blob=added.get("companions_blob", ""),
            unfixed=added.get("unfixed", []),
        )
        mappings = (decoded.saved, decoded.files, decoded.companions)
        has_lists = type(decoded.transient) is list and type(decoded.unfixed) is list
        if not has_lists or any(type(mapping) is not dict for mapping in mappings):
            return None
        texts = [decoded.model, decoded.companions_blob, *decoded.transient, *decoded.unfixed]
        for mapping in mappings:
            texts += [*mapping, *mapping.values()]
        "".join(texts).encode()  # raises unless all are valid strings
    except (ValueError, TypeError, RecursionError, zlib.error):
        return None
    if decoded.companions_blob and not HASH_HEX.fullmatch(decoded.companions_blob):
        return None
    if len(decoded.unfixed) > MAX_UNFIXED:
        return None
    is_known = decoded.weights_file in (MODEL_FILE, ADAPTER_FILE) and decoded.files.keys() <= set(CONFIG_FILES)
    return decoded if is_known and _has_valid_companions(decoded) else None


def is_storable(model_format: ModelFormat) -> bool:
    """Return whether a format fits into an init program, and is read from it unchanged."""
    text = model_format.encode()
    return len(text) <= MAX_ENCODED and decode_format(text) == model_format


def _read_stream(data: bytes) -> tuple[Any, bytes]:
    """Return the JSON value in the first zlib stream of ``data``, and the bytes that follow that stream."""
    stream = zlib.decompressobj()
    text = stream.decompress(data, MAX_JSON)
    if text.count(b"[") + text.count(b"{") > MAX_CONTAINERS or text.count(b",") > MAX_VALUES:
        raise ValueError("too many values")
    return json.loads(text), stream.unused_data


def decode_interface(data: bytes) -> Program:
    """Decode a program without keeping its nodes, of which a certificate may have millions. Raises `ProgramError`."""
    # Records have no cycles, and searching the nodes for some takes three times as long as decoding them.
    was_collecting = gc.isenabled()
    if was_collecting:
        gc.disable()
    try:
        return replace(decode_program(data), nodes=())
    finally:
        if was_collecting:
            gc.enable()


def read_format(init: bytes) -> ModelFormat | None:
    """Return the format in an init program, if it has one."""
    text = _read_encoded(init)
    return decode_format(text) if text else None


def _read_encoded(init: bytes) -> str:
    metrics = decode_interface(init).metrics if init else ()
    names = [metric.name for metric in metrics if metric.name.startswith(PREFIX)]
    return "".join(name[len(PREFIX) + DIGITS :] for name in names)


def find_format(inits: Iterable[bytes | None], names: Collection[str]) -> ModelFormat:
    """Return the format of a model with these tensors, from the init programs of its lineage, the nearest first.

    The search ends at a program that is None, for pruned: an older format may have other settings.
    """
    tried: set[str] = set()
    read_once = cache(_read_encoded)
    for init in inits:
        if init is None or len(tried) == MAX_TRIED:
            break
        text = read_once(init)
        if text and text not in tried:
            tried.add(text)
            if (model_format := decode_format(text)) and model_format.fits(names):
                return model_format
    return PLAIN


def with_format(init: bytes, found: ModelFormat | None) -> bytes:
    """Return an init program with another format, or with none. The format's metrics name a constant, its last node."""
    program: Program = decode_program(init)
    others = tuple(metric for metric in program.metrics if not metric.name.startswith(PREFIX))
    if others != program.metrics:
        program = replace(program, nodes=program.nodes[:-1], metrics=others)
    if found is None:
        return encode(program)
    text, value = found.encode(), len(check_bytes(encode(program)).values)
    names = (f"{PREFIX}{at // PIECE:0{DIGITS}}{text[at : at + PIECE]}" for at in range(0, len(text), PIECE))
    metrics = sorted((*others, *(Named(name, value) for name in names)), key=lambda metric: metric.name)
    return encode(replace(program, nodes=(*program.nodes, Node("iota", (0, 0, 1), ())), metrics=tuple(metrics)))
