"""Comparing how a task file saves its model with what the certified task fixed (`solvent.formats.model_format`).

The program fixes what was computed. A loader builds its model from the configuration instead, so a submitter could
train one model and describe another.
"""

from __future__ import annotations

import json
import os
from dataclasses import replace
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

from solvent.certificates import InvalidCertificate, Verified
from solvent.certificates.claims import CONFIGURATION, Standing
from solvent.certificates.evidence import NotChecked, quote, require
from solvent.certificates.findings import KEPT_FORMAT, NO_TOKENIZER, STATED_FORMAT, show_some
from solvent.certificates.folder import read_file
from solvent.certificates.parsing import parse_json
from solvent.certificates.records import Certified
from solvent.certificates.redirects import ADAPTER_CONFIG, MODULES_FILE, TOKENIZER_CONFIG, is_configuration
from solvent.certificates.stamps import STAMP_OF_FILE, drop_stamps
from solvent.certificates.weights import is_format_outdated
from solvent.formats.model_format import (
    ADAPTER_FILE,
    ADAPTER_NAME,
    ALTERED_MODEL,
    MODEL_CONFIG,
    PLAIN,
    ModelFormat,
    with_format,
)
from solvent.ml.certificates.differences import (
    COMPILED_FOLDER,
    NO_EXCUSES,
    Contradiction,
    Excuses,
    describe_other_libraries,
    settle,
)
from solvent.ml.certificates.other_compilers import describe_other_compiler
from solvent.ml.certificates.parts import list_parts
from solvent.ml.training.bundle import COMPANIONS, Bundle
from solvent.runtime.pallets.tasks import TaskSpec
from solvent.runtime.vm.check import hash_program

ADAPTED_ATTENTION = ".base_layer.out_proj.lora_B."
"""A part of the names of the tensors that PEFT doubles on loading, if an adapter's stamp is before 0.22."""
MISTRAL_FIX = b"fix_mistral_regex"
"""A tokenizer's setting that Transformers applies only if the model's stamp is before 5.0."""
IDLE_SETTING = "use_cache"
"""A model's setting that changes no output. A ``Trainer`` turns it off."""
LOCATIONS = {"base_model_name_or_path", "name_or_path", "_name_or_path", "revision", "is_local", "local_files_only"}
"""The settings that say where a model was loaded from."""
CHOSEN_SETTINGS = {"hidden_act", "lora_alpha", "r"}
"""Settings whose values come from the script or its base, in every release of the libraries."""
UNALTERED_MODEL = (
    "Your file does not patch a library's code, nor a model's private attributes. The check that a model loads as "
    "it was built compares layers, settings and tensors, and a tokenizer's output for a few texts."
)


class SavedModel(NamedTuple):
    """How a model is saved, and the folder with its companions, as a `Bundle` has them."""

    folder: Path
    model_format: ModelFormat


class _OtherChoice(InvalidCertificate):
    """One of the `CHOSEN_SETTINGS` differs."""


def confirm_format(verified: Verified, bundle: Bundle | SavedModel, excuses: Excuses = NO_EXCUSES) -> bool:
    """Compare the tensors' names, the configuration and the companions with those of a compiled task.

    :returns: Whether all are confirmed. Otherwise the findings say what is not.
    :raises InvalidCertificate: One of them differs, and nothing excuses that.
    """
    fixed = verified.weights.model_format
    expected = bundle.model_format
    try:
        doubts = [
            _compare_names(fixed, _without_omitted_buffers(expected, fixed)),
            _compare_configuration(verified, bundle),
            _compare_companions(verified, bundle),
            _compare_stamps(verified, bundle),
            _compare_unfixed(verified, expected),
        ]
    except NotChecked:
        raise
    except InvalidCertificate as error:
        if is_format_outdated(verified.certified, fixed):
            excuses = Excuses(circumstance="The folder has an earlier task's configuration, as its certificate says")
        libraries = describe_other_libraries(verified) or describe_other_stamps(verified, bundle)
        is_choice = isinstance(error, _OtherChoice)
        compiler = "" if is_choice else describe_other_compiler(verified.folder, list_parts(verified.certified))
        contradiction = Contradiction(CONFIGURATION, str(error), attrgetter("model_format"), not is_choice)
        settle(verified.findings, [contradiction], excuses._replace(compiler=compiler, libraries=libraries))
        return False
    for doubt in filter(None, doubts):
        verified.findings.doubt(CONFIGURATION, doubt)
    return verified.weights.is_format_known and not any(doubts)


def describe_other_stamps(verified: Verified, bundle: Bundle | SavedModel) -> str:
    """Say if a folder's configuration is from another release of its library than the reader's; else return ""."""
    for name, text in _read_configuration(bundle).items():
        if name in STAMP_OF_FILE and os.path.lexists(verified.folder / name):
            certified = parse_json(read_file(verified.folder, name), name)
            stamp = STAMP_OF_FILE[name]
            if isinstance(certified, dict) and certified.get(stamp) != json.loads(text).get(stamp):
                return f"{quote(name)} names another version of its library; compare again with that version"
    return ""


def record_same_format(verified: Verified, source: str, has_program: bool) -> None:
    """Record that `confirm_format` found no difference from what the reader's kind of ``source`` gave.

    :param has_program: Whether that also gave the certified computation. Otherwise the task may have computed with
        another configuration than it states.
    """
    model_format = verified.weights.model_format
    if model_format == PLAIN:
        return
    findings = verified.findings
    findings.established.append(
        f"The {source} gives the same tensor names, and the same configuration and tokenizer where the task fixed them."
    )
    if source == COMPILED_FOLDER:  # it has no code that builds the model, and only repeats what its author stated
        findings.record(CONFIGURATION, Standing.PUBLISHER, "a compiled folder only repeats it")
    elif not has_program:
        findings.record(CONFIGURATION, Standing.PUBLISHER, f"the {source} has the same, but not the certified program")
    else:
        findings.record(CONFIGURATION, Standing.CHECKED, f"the {source}'s model has the same")
        findings.drop_assumptions([STATED_FORMAT, KEPT_FORMAT])
        if model_format.has_configuration:
            findings.assumed.append(UNALTERED_MODEL)


def is_same_init(certified: Certified, spec: TaskSpec, init: bytes) -> bool:
    """Compare init programs without their formats, which `confirm_format` compares."""
    if not init or hash_program(init) == spec.init_program:
        return bool(init) == bool(spec.init_program)
    certified_init = certified.programs.get(spec.init_program)
    return certified_init is not None and with_format(certified_init, None) == with_format(init, None)


def _without_omitted_buffers(expected: ModelFormat, fixed: ModelFormat) -> ModelFormat:
    """Return the task file's format, less the base model's buffers that an adapter omits.

    Release 0.4.0 saved none with an adapter. If training changed one, the folder is not confirmed anyway.
    """
    if expected.weights_file != ADAPTER_FILE:
        return expected
    sources = set(expected.saved.values())
    saved = {
        name: source
        for name, source in expected.saved.items()
        if name in fixed.saved or _is_saved_by_peft(source, sources)
    }
    return replace(expected, saved=saved)


def _is_saved_by_peft(name: str, all_names: set[str]) -> bool:
    """Return whether a tensor of an adapter's file is the adapter's own, or a layer's that PEFT saves with it."""
    if ADAPTER_NAME in name.split("."):
        return True
    layer, _, attribute = name.rpartition(".")
    # A frozen batch normalization, as in DETR, keeps its weight and bias as buffers.
    return attribute in ("weight", "bias") and f"{layer}.running_mean" not in all_names


def _compare_names(fixed: ModelFormat, expected: ModelFormat) -> str:
    """Raise if the tensors are saved in another way. Return what cannot be confirmed, as the next four do."""
    is_same_file = fixed.weights_file == expected.weights_file
    # Release 0.4.0 saved a model with weights in its modules as one state_dict.
    if fixed == PLAIN or (expected.module_files and not fixed.saved):
        if is_same_file and not expected.saved:
            return ""
        return "The certificate does not save the tensors under the names that your file's model loads."
    require(is_same_file, f"the task saves {fixed.weights_file}, but your file saves {expected.weights_file}")
    renamed = {name for name, _ in fixed.saved.items() ^ expected.saved.items()}
    left_out = set(fixed.transient) ^ set(expected.transient)
    differing = sorted(renamed | left_out)
    require(not differing, f"your file saves other tensors, or under other names: {show_some(differing)}")
    return ""


def _compare_configuration(verified: Verified, bundle: Bundle | SavedModel) -> str:
    """A private task fixes no configuration. What its folder has must still be the task file's."""
    expected = _name_configuration(bundle.model_format)
    if fixed := _name_configuration(verified.weights.model_format):
        differing = sorted(fixed ^ expected)
        require(not differing, f"only one of the task and your file has {show_some(differing)}")
    texts = _read_configuration(bundle)
    absent = []
    doubt = ""
    for name in sorted(expected):
        if name in texts and os.path.lexists(verified.folder / name):
            doubt = _compare_settings(name, read_file(verified.folder, name), texts[name]) or doubt
        else:
            absent.append(name)
    return f"Your file's model has a configuration that the folder lacks: {show_some(absent)}." if absent else doubt


def _name_configuration(model_format: ModelFormat) -> set[str]:
    return {*model_format.files} | ({MODEL_CONFIG} & model_format.companions.keys())


def _read_configuration(bundle: Bundle | SavedModel) -> dict[str, bytes]:
    """Return a compiled task's configuration files, also one that it fixes by digest."""
    texts = {name: text.encode() for name, text in bundle.model_format.files.items()}
    if MODEL_CONFIG in bundle.model_format.companions and (bundle.folder / COMPANIONS / MODEL_CONFIG).is_file():
        texts[MODEL_CONFIG] = read_file(bundle.folder / COMPANIONS, MODEL_CONFIG)
    return texts


def _compare_companions(verified: Verified, bundle: Bundle | SavedModel) -> str:
    fixed = verified.weights.model_format.preprocessing_files
    expected = bundle.model_format.preprocessing_files
    if not fixed:
        if expected and NO_TOKENIZER not in verified.findings.warnings:
            verified.findings.warnings.append(NO_TOKENIZER)
        if MODULES_FILE in expected and not os.path.lexists(verified.folder / MODULES_FILE):
            return f"Your file's model has a {quote(MODULES_FILE)}, without which a loader guesses the pooling."
        return ""
    if not expected:
        return f"Your file has no tokenizer or processor, so it cannot confirm {show_some(sorted(fixed))}."
    differing = sorted(fixed.keys() ^ expected.keys())
    require(not differing, f"only one of the task and your file has {show_some(differing)}")
    unread = []
    doubt = ""
    for name in sorted(name for name in fixed if fixed[name] != expected[name]):
        require(is_configuration(name), f"{quote(name)} is not your file's: it has another tokenizer or processor")
        if name in verified.missing or not (bundle.folder / COMPANIONS / name).is_file():
            unread.append(name)
        else:
            own = read_file(bundle.folder / COMPANIONS, name)
            doubt = _compare_settings(name, read_file(verified.folder, name), own) or doubt
    return f"Your file gives other digests for files that are missing: {show_some(unread)}." if unread else doubt


def _compare_stamps(verified: Verified, bundle: Bundle | SavedModel) -> str:
    """Version stamps may differ, except in the models that a library is known to load differently by its stamp."""
    expected = bundle.model_format
    # The submitter may write the setting's name with JSON escapes, so the task file's copy is searched too.
    copies = (verified.folder / TOKENIZER_CONFIG, bundle.folder / COMPANIONS / TOKENIZER_CONFIG)
    if any(ADAPTED_ATTENTION in name for name in expected.saved):
        name = ADAPTER_CONFIG
    elif any(MISTRAL_FIX in read_file(path.parent, path.name) for path in copies if path.is_file()):
        name = MODEL_CONFIG
    else:
        return ""
    texts = _read_configuration(bundle)
    if name not in texts or not os.path.lexists(verified.folder / name):
        return ""
    if parse_json(read_file(verified.folder, name), name) == json.loads(texts[name]):
        return ""
    return (
        f"{quote(name)} names another version of its library than your file gives, and that changes how this "
        "model is loaded. Compare again with that version."
    )


def _compare_unfixed(verified: Verified, expected: ModelFormat) -> str:
    """A submitter may leave out of its format what the model needs, and release 0.4.0 listed nothing."""
    fixed = verified.weights.model_format
    absent = sorted({*expected.unfixed} - {*fixed.unfixed, *fixed.files, *fixed.companions, *verified.uncovered})
    if ALTERED_MODEL in absent:
        return "Your file changes its model in a way that is not saved, so the folder loads as another model."
    return f"Your file's model needs files that the task did not fix: {show_some(absent)}." if absent else ""


def _compare_settings(name: str, certified_text: bytes, expected_text: bytes) -> str:
    certified = _drop_idle(name, parse_json(certified_text, name))
    expected = _drop_idle(name, parse_json(expected_text, f"your file's {name}"))
    # Text is compared, because order and type count: PEFT takes the first pattern that matches, and 1 is not true.
    if json.dumps(certified) == json.dumps(expected):
        return ""
    cause = f"{quote(name)} is not your file's configuration"
    require(isinstance(certified, dict) and isinstance(expected, dict), cause)
    differing = {key for key, _ in _list_settings(certified) ^ _list_settings(expected)}
    require(bool(differing), cause)
    if chosen := differing & CHOSEN_SETTINGS & certified.keys() & expected.keys():
        raise _OtherChoice(f"{cause}: it differs in {show_some(sorted(chosen))}")
    cause += f": it differs in {show_some(sorted(differing))}"
    require(differing <= LOCATIONS, cause)
    return f"{cause}. That may be the same model in another place, but a loader takes the folder's."


def _drop_idle(name: str, settings: Any) -> Any:
    settings = drop_stamps(name, settings)
    if name in (MODEL_CONFIG, "generation_config.json") and isinstance(settings, dict):
        return {key: value for key, value in settings.items() if not (key == IDLE_SETTING and type(value) is bool)}
    return settings


def _list_settings(settings: dict[str, Any]) -> set[tuple[str, str]]:
    return {(key, json.dumps(value)) for key, value in settings.items()}
