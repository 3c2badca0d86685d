"""Comparing how a task file saves its model with what the certified task fixed (`solvent.model_format`).

The program fixes what was computed. A loader builds its model from the configuration instead, so a submitter could
train one model and describe another.
"""

from __future__ import annotations

import json
import os
from dataclasses import replace
from typing import Any

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.evidence import quote, require
from solvent.certificates.findings import NO_TOKENIZER, show_some
from solvent.certificates.folder import read_file
from solvent.certificates.parsing import parse_json
from solvent.certificates.records import Certified, hash_program
from solvent.certificates.redirects import ADAPTER_CONFIG, MODULES_FILE, is_configuration
from solvent.ml.training.bundle import COMPANIONS, Bundle
from solvent.ml.training.start_weights import find_untouched
from solvent.model_format import ADAPTER_FILE, PLAIN, RUNNING_STATISTICS, ModelFormat, with_format
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.pallets.tasks.programs import check_bytes

VERSION_STAMPS = ("transformers_version", "peft_version", "__version__")
"""The keys under which Transformers, PEFT and Sentence Transformers note their own versions."""
ADAPTED_ATTENTION = ".base_layer.out_proj.lora_B."
"""A part of the names of the tensors that PEFT doubles on loading, if an adapter's stamp is before 0.22."""
TOKENIZER_CONFIG = "tokenizer_config.json"
MISTRAL_FIX = b"fix_mistral_regex"
"""A tokenizer's setting that Transformers applies only if the model's stamp is before 5.0."""


def confirm_format(verified: Verified, bundle: Bundle) -> bool:
    """Compare the tensors' names, the configuration and the companions with those of a compiled task.

    :returns: Whether all are confirmed. Otherwise the findings say what is not.
    :raises InvalidCertificate: One of them differs.
    """
    expected = bundle.model_format
    doubts = [
        _compare_names(verified.weights.model_format, _without_constant_statistics(verified, bundle)),
        _compare_configuration(verified, expected),
        _compare_companions(verified, bundle),
        _compare_stamps(verified, bundle),
    ]
    verified.findings.unconfirmed += filter(None, doubts)
    return verified.weights.is_format_known and not any(doubts)


def is_same_init(certified: Certified, spec: TaskSpec, init: bytes) -> bool:
    """Compare init programs without their formats, which `confirm_format` compares."""
    if not init or hash_program(init) == spec.init_program:
        return bool(init) == bool(spec.init_program)
    certified_init = certified.programs.get(spec.init_program)
    return certified_init is not None and with_format(certified_init, None) == with_format(init, None)


def _without_constant_statistics(verified: Verified, bundle: Bundle) -> ModelFormat:
    """Return the task file's format, less the statistics that an adapter omits and that no task changed.

    Release 0.4.0 saved no statistics with an adapter.
    """
    expected = bundle.model_format
    programs = {task.spec.program for task in verified.certified.lineage.values()}
    if expected.weights_file != ADAPTER_FILE or len(programs) > 1:
        return expected
    untouched = find_untouched(check_bytes(bundle.record.train))
    constant = {tensor.name for tensor in bundle.record.model_tensors if tensor.state in untouched}
    omitted = expected.saved.keys() - verified.weights.model_format.saved.keys()
    needless = {name for name in omitted if name.endswith(RUNNING_STATISTICS) and expected.saved[name] in constant}
    return replace(expected, saved={name: source for name, source in expected.saved.items() if name not in needless})


def _compare_names(fixed: ModelFormat, expected: ModelFormat) -> str:
    """Raise if the tensors are saved in another way. Return what cannot be confirmed, as the next three do."""
    is_same_file = fixed.weights_file == expected.weights_file
    # Release 0.4.0 saved a model with weights in its modules as one state_dict.
    if fixed == PLAIN or (expected.module_files and not fixed.saved):
        if is_same_file and not expected.saved:
            return ""
        return "The certificate does not save the tensors under the names that the task file's model loads."
    require(is_same_file, f"the task saves {fixed.weights_file}, but the task file saves {expected.weights_file}")
    renamed = {name for name, _ in fixed.saved.items() ^ expected.saved.items()}
    left_out = set(fixed.transient) ^ set(expected.transient)
    differing = sorted(renamed | left_out)
    require(not differing, f"the task file saves other tensors, or under other names: {show_some(differing)}")
    return ""


def _compare_configuration(verified: Verified, expected: ModelFormat) -> str:
    """A private task fixes no configuration. What its folder has must still be the task file's."""
    if fixed := verified.weights.model_format.files:
        differing = sorted(fixed.keys() ^ expected.files.keys())
        require(not differing, f"only one of the task and the task file has {show_some(differing)}")
    absent = []
    for name, text in sorted(expected.files.items()):
        if os.path.lexists(verified.folder / name):
            _require_same_settings(name, read_file(verified.folder, name), text.encode())
        else:
            absent.append(name)
    return f"The task file's model has a configuration that the folder lacks: {show_some(absent)}." if absent else ""


def _compare_companions(verified: Verified, bundle: Bundle) -> str:
    fixed = verified.weights.model_format.companions
    expected = bundle.model_format.companions
    if not fixed:
        if expected and NO_TOKENIZER not in verified.findings.warnings:
            verified.findings.warnings.append(NO_TOKENIZER)
        if MODULES_FILE in expected and not os.path.lexists(verified.folder / MODULES_FILE):
            return f"The task file's model has a {quote(MODULES_FILE)}, without which a loader guesses the pooling."
        return ""
    if not expected:
        return f"The task file has no tokenizer or processor, so it cannot confirm {show_some(sorted(fixed))}."
    differing = sorted(fixed.keys() ^ expected.keys())
    require(not differing, f"only one of the task and the task file has {show_some(differing)}")
    unread = []
    for name in sorted(name for name in fixed if fixed[name] != expected[name]):
        require(is_configuration(name), f"{quote(name)} is not the task file's: it has another tokenizer or processor")
        if name in verified.missing or not (bundle.folder / COMPANIONS / name).is_file():
            unread.append(name)
        else:
            _require_same_settings(name, read_file(verified.folder, name), read_file(bundle.folder / COMPANIONS, name))
    return f"The task file gives other digests for files that are missing: {show_some(unread)}." if unread else ""


def _compare_stamps(verified: Verified, bundle: Bundle) -> str:
    """Version stamps may differ, except in the models that a library is known to load differently by its stamp."""
    expected = bundle.model_format
    # The submitter may write the setting's name with JSON escapes, so the task file's copy is searched too.
    copies = (verified.folder / TOKENIZER_CONFIG, bundle.folder / COMPANIONS / TOKENIZER_CONFIG)
    if any(ADAPTED_ATTENTION in name for name in expected.saved):
        name = ADAPTER_CONFIG
    elif any(MISTRAL_FIX in read_file(path.parent, path.name) for path in copies if path.is_file()):
        name = "config.json"
    else:
        return ""
    if name not in expected.files or not os.path.lexists(verified.folder / name):
        return ""
    if parse_json(read_file(verified.folder, name), name) == json.loads(expected.files[name]):
        return ""
    return (
        f"{quote(name)} names another version of its library than the task file gives, and that changes how this "
        "model is loaded. Compare again with that version."
    )


def _require_same_settings(name: str, certified_text: bytes, expected_text: bytes) -> None:
    certified = parse_json(certified_text, name)
    expected = parse_json(expected_text, f"the task file's {name}")
    # Text is compared, because order and type count: PEFT takes the first pattern that matches, and 1 is not true.
    if json.dumps(_drop_stamps(certified)) == json.dumps(_drop_stamps(expected)):
        return
    cause = f"{quote(name)} is not the task file's configuration"
    if isinstance(certified, dict) and isinstance(expected, dict):
        if differing := sorted({key for key, _ in _list_settings(certified) ^ _list_settings(expected)}):
            cause += f": it differs in {show_some(differing)}"
        if any(certified.get(key) != expected.get(key) for key in VERSION_STAMPS):
            cause += ". It names another version of its library; compare again with that version"
    raise InvalidCertificate(cause)


def _list_settings(settings: dict[str, Any]) -> set[tuple[str, str]]:
    return {(key, json.dumps(value)) for key, value in _drop_stamps(settings).items()}


def _drop_stamps(settings: Any) -> Any:
    """Remove the stamps of a file, and of the configurations of a composite model's parts.

    Anywhere else such a key is a setting: among a tokenizer's special tokens, it would add one.
    """
    if not isinstance(settings, dict):
        return settings
    kept = {}
    for key, value in settings.items():
        if key not in VERSION_STAMPS:
            is_part = isinstance(value, dict) and "model_type" in value
            kept[key] = _drop_stamps(value) if is_part else value
    return kept
