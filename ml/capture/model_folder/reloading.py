"""Load a model's future folder with its own library, to find out whether that gives the same model.

``save_pretrained`` does not notice a replaced layer, a setting that was changed after the model was built, or an
adapter's base that differs from the one it names. The loader then silently builds another model. Such a format lists
`ALTERED_MODEL` as unfixed, so that its folder is never verified.

Some folders do not load at all: a prompt-tuning adapter's, one whose active adapter is not ``default``, and that of a
Sentence Transformer with weights in a ``Router``, or with over 120 MiB in a later module.

The weights files of this trial are sparse, with one marker in each tensor. So they take neither disk space nor memory.
"""

from __future__ import annotations

import copy
import io
import json
import re
import shutil
import struct
import sys
import warnings
from collections.abc import Generator, Iterator, Mapping
from contextlib import ExitStack, contextmanager, redirect_stderr
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch
from torch import Tensor, nn

from solvent.certificates.redirects import ADAPTER_CONFIG, BASE_KEY, TOKENIZER_CONFIG
from solvent.formats.model_format import ADAPTER_FILE, ADAPTER_NAME, ALTERED_MODEL, ModelFormat, is_storable
from solvent.machine.resources import available_memory
from solvent.ml.capture.model_folder.model_comparison import compare_layers, compare_tokenizers, have_same_values
from solvent.ml.capture.model_folder.saving import FIRST_MARKER, MODULE_COPY, find_saver, list_modules
from solvent.ml.capture.user_step.four_bit_layers import exposing_scales, list_four_bit_layers
from solvent.ml.capture.user_step.liger import without_liger
from solvent.ml.capture.user_step.wrappers import loading_lazily

FLOAT_BYTES = 4
IRRELEVANT_SETTING = re.compile(
    r"_.*|.*drop(out|_?path).*|.*_pdrop|layerdrop|architectures|dtype|use_cache|transformers_version|vocab_size"
    r"|id2label|label2id|problem_type|[be]os_token_id|pad_token_id"
)
"""The settings of an adapter's base that training needs, or that its loader infers or refuses to guess."""


def check_reloading(
    model: nn.Module, processor: Any, model_format: ModelFormat | None, companions: Path
) -> tuple[ModelFormat | None, str]:
    """Return a model's format, marked if its library would load another model, and a warning that says why.

    :param processor: the trainer's tokenizer or processor, or None.
    :param companions: the folder with the files that the format fixes by digest.
    """
    if model_format is None or model_format.unfixed or "transformers" not in sys.modules:
        return model_format, ""
    if any(parameter.is_meta for parameter in model.parameters()):  # it is only priced, and may be too large to map
        return model_format, ""
    with (
        TemporaryDirectory(prefix="solvent-", ignore_cleanup_errors=True) as scratch,
        _quietly(),
        without_liger([model]),
    ):
        folder = Path(scratch)
        if companions.exists():
            shutil.copytree(companions, folder, dirs_exist_ok=True)
        for name, text in model_format.files.items():
            (folder / name).write_bytes(text.encode())
        try:
            difference = next(_list_differences(model, processor, model_format, folder), "")
        except Exception as error:  # a loader may raise anything
            cause = str(error).partition("\n")[0]
            difference = f"loading it raises {type(error).__name__}: {cause}"
    if not difference:
        return model_format, ""
    marked = replace(model_format, unfixed=[ALTERED_MODEL])
    if not is_storable(marked):
        marked = ModelFormat(model_format.model, unfixed=[ALTERED_MODEL])
    return marked, (
        "Warning: This model's library would load its saved folder as another model, so `solvent verify` will not "
        f"confirm the folder: {difference.rstrip('.')}."
    )


@contextmanager
def _quietly() -> Iterator[None]:
    """Keep a loader from printing, and from advancing the generator that seeds the user's later training."""
    logging = sys.modules["transformers"].logging
    with ExitStack() as stack:
        stack.callback(logging.set_verbosity, logging.get_verbosity())
        logging.set_verbosity(logging.CRITICAL)
        stack.enter_context(warnings.catch_warnings(action="ignore"))
        stack.enter_context(redirect_stderr(io.StringIO()))
        stack.enter_context(torch.random.fork_rng(devices=[]))
        yield


def _list_differences(model: Any, processor: Any, model_format: ModelFormat, folder: Path) -> Iterator[str]:
    transformers = sys.modules["transformers"]
    is_sentence_model = bool(list_modules(model))
    if model_format.has_configuration:
        markers = _write_markers(model, model_format, folder)
        original = model if is_sentence_model else find_saver(model, set())
        if is_sentence_model:
            loaded = _load_sentence_model(model, model_format, folder)
            processor = getattr(model[0], "processor", None)
        elif model_format.weights_file == ADAPTER_FILE:
            loaded = yield from _load_adapter(original, folder)
        else:
            loaded = _find_library_class(original).from_pretrained(folder, dtype=torch.float32)
        if loaded is not None:
            yield from _compare_model_type(original)
            with exposing_scales((original, loaded)):
                yield from compare_layers(original, loaded)
                yield from _compare_tensors(original, loaded, markers)
    tokenizer = getattr(processor, "tokenizer", processor)
    if isinstance(tokenizer, transformers.PreTrainedTokenizerBase) and (folder / TOKENIZER_CONFIG).exists():
        if is_sentence_model and model_format.has_configuration:
            yield from compare_tokenizers(tokenizer, loaded.tokenizer)
        else:
            yield from compare_tokenizers(tokenizer, transformers.AutoTokenizer.from_pretrained(folder))


def _write_markers(model: nn.Module, model_format: ModelFormat, folder: Path) -> dict[int, float]:
    """Write the weights files. Return the first value of each saved tensor there, by the tensor's id."""
    saved = model_format.select_saved(dict([*model.named_parameters(), *model.named_buffers()]))
    markers = {id(tensor): float(FIRST_MARKER + index) for index, tensor in enumerate(saved.values())}
    files: dict[str, dict[str, Tensor]] = {}
    for saved_name, tensor in saved.items():
        file, name = model_format.locate(saved_name)
        files.setdefault(file, {})[name] = tensor
    for file, tensors in files.items():
        _write_sparse_file(folder / file, tensors, markers)
    return markers


def _write_sparse_file(path: Path, tensors: Mapping[str, Tensor], markers: Mapping[int, float]) -> None:
    header: dict[str, Any] = {"__metadata__": {"format": "pt"}}
    size = 0
    for name, tensor in tensors.items():
        end = size + FLOAT_BYTES * tensor.numel()
        header[name] = {"dtype": "F32", "shape": list(tensor.shape), "data_offsets": [size, end]}
        size = end
    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)
    path.parent.mkdir(exist_ok=True)
    with path.open("wb") as file:
        data_start = file.write(struct.pack("<Q", len(text)) + text)
        for name, tensor in tensors.items():
            file.seek(data_start + header[name]["data_offsets"][0])
            file.write(struct.pack("<f", markers[id(tensor)]))
        file.truncate(data_start + size)


def _compare_tensors(model: nn.Module, loaded: nn.Module, markers: Mapping[int, float]) -> Iterator[str]:
    """Yield the tensors that a loader takes neither from their place in the folder, nor with the model's values."""
    tensors = _name_tensors(model)
    for name, loaded_tensor in _name_tensors(loaded).items():
        tensor = tensors[name]
        if id(tensor) not in markers:
            if MODULE_COPY not in name and not have_same_values(tensor, loaded_tensor):
                yield f"the folder has no {name}, and the loader gives it other values"
        elif loaded_tensor.is_floating_point() and loaded_tensor.numel() and not loaded_tensor.is_meta:
            marker = torch.tensor(markers[id(tensor)]).to(loaded_tensor.dtype)
            if not torch.equal(loaded_tensor[(0,) * loaded_tensor.dim()].cpu(), marker):
                yield f"the loader does not take {name} from the folder"


def _name_tensors(model: nn.Module) -> dict[str, Tensor]:
    return dict([*model.named_parameters(remove_duplicate=False), *model.named_buffers(remove_duplicate=False)])


def _find_library_class(model: Any) -> Any:
    """Return the nearest class of a model that Transformers exports, or None. A loader knows no other."""
    transformers = sys.modules["transformers"]
    for kind in type(model).__mro__:
        if kind.__name__ == "PreTrainedModel":
            break
        if kind.__module__.startswith("transformers.") and getattr(transformers, kind.__name__, None) is kind:
            return kind
    return None


def _compare_model_type(model: nn.Module) -> Iterator[str]:
    """Yield a difference if the ``Auto`` classes, which go by the configuration, would choose another architecture."""
    transformers = sys.modules["transformers"]
    inner: Any = next(layer for layer in model.modules() if isinstance(layer, transformers.PreTrainedModel))
    library_class = _find_library_class(inner)
    model_type = type(inner.config).model_type
    if library_class is None or model_type == getattr(library_class.config_class, "model_type", model_type):
        return
    # Some model types share the classes of another one.
    tables = vars(transformers.models.auto.modeling_auto)
    chosen = [tables[name].get(model_type) for name in tables if re.fullmatch(r"MODEL_\w*MAPPING_NAMES", name)]
    if library_class.__name__ not in chosen:
        yield f"it is a {library_class.__name__}, but its configuration has the model type {model_type!r}"


def _load_sentence_model(model: Any, model_format: ModelFormat, folder: Path) -> Any:
    # Weights that are loaded in the dtype of their file stay mapped. Converted ones would take memory.
    dtype: torch.dtype | str = torch.float32
    if ADAPTER_CONFIG in model_format.files:
        dtype = "auto"
        settings = json.loads(model_format.files[ADAPTER_CONFIG])
        # The public name of a local base is only the last part of its path.
        settings[BASE_KEY] = _name_base(find_saver(model, set()))
        (folder / ADAPTER_CONFIG).write_bytes(json.dumps(settings).encode())
    library_class = next(kind for kind in type(model).__mro__ if kind.__module__.startswith("sentence_transformers."))
    return library_class(str(folder), device="cpu", local_files_only=True, model_kwargs={"dtype": dtype})


def _load_adapter(model: Any, folder: Path) -> Generator[str, None, Any]:
    """Yield how an adapter's base differs from the one that it names, and return the loaded adapter.

    Return None if the base is no model of Transformers, which leaves building it to the reader.
    """
    is_wrapped = hasattr(model, "get_base_model")
    base = model.get_base_model() if is_wrapped else model
    base_class = _find_library_class(base)
    if base_class is None:
        return None
    # The named base is mapped from its files, unless the library converts it, as it does to join experts.
    has_room = sum(parameter.nbytes for parameter in base.parameters()) < available_memory()
    loaded_base = _load_named_base(model, base, base_class) if _name_base(model) and has_room else None
    if loaded_base is None:
        with torch.device("meta"):
            loaded_base = base_class(copy.deepcopy(base.config))
        _copy_four_bit_layers(base, loaded_base)
    else:
        yield from _compare_settings(base, loaded_base)
    loaded = sys.modules["peft"].PeftModel.from_pretrained(loaded_base, folder, torch_device="cpu")
    return loaded if is_wrapped else loaded.get_base_model()


def _copy_four_bit_layers(base: Any, unloaded: Any) -> None:
    """Give a model without weights the layers that quantizing has given the base. They share their codes."""
    for name, layer in list_four_bit_layers(base).items():
        twin = type(layer)(layer.in_features, layer.out_features, layer.bias is not None, device="meta")
        twin.weight = layer.weight
        vars(twin).update({key: vars(layer)[key] for key in vars(twin) if not key.startswith("_")})
        unloaded.set_submodule(name.removesuffix(".base_layer"), twin)
        unloaded.is_loaded_in_4bit = True  # by which PEFT chooses its layers


def _name_base(adapted: Any) -> str:
    """Return the base that ``save_pretrained`` writes into an adapter's configuration, with its whole path."""
    name: str = adapted.peft_config[ADAPTER_NAME].base_model_name_or_path or adapted.name_or_path
    return name


def _load_named_base(adapted: Any, base: Any, base_class: Any) -> Any:
    """Load the base that an adapter's configuration names; None if this machine does not have its files."""
    # An adapter does not record its number of labels, but cannot be loaded onto a head of another size.
    options = {"local_files_only": True, "num_labels": base.config.num_labels, "ignore_mismatched_sizes": True}
    options |= _find_quantizing_options(base)
    # A machine that downloaded a base by its commit does not know which branch has it.
    revisions = [adapted.peft_config[ADAPTER_NAME].revision or "main", getattr(base.config, "_commit_hash", None)]
    for revision in filter(None, revisions):
        try:
            with loading_lazily():
                loaded = base_class.from_pretrained(_name_base(adapted), revision=revision, **options)
        except OSError:
            continue
        vocabulary_size = getattr(base.config, "vocab_size", None)
        if vocabulary_size != getattr(loaded.config, "vocab_size", None):
            loaded.resize_token_embeddings(vocabulary_size, mean_resizing=False)
        return loaded
    return None


def _find_quantizing_options(base: Any) -> dict[str, Any]:
    """Return the options with which a reader loads a 4-bit base, as `solvent verify` tells it to; none for others."""
    layer = next(iter(list_four_bit_layers(base).values()), None)
    settings = getattr(base.config, "quantization_config", None)
    if layer is None or settings is None:
        return {}
    state = layer.weight.quant_state  # the device and the dtype in which weights are quantized may decide a code
    return {"quantization_config": copy.deepcopy(settings), "dtype": state.dtype, "device_map": state.absmax.device}


def _compare_settings(base: Any, loaded: Any) -> Iterator[str]:
    settings = base.config.to_dict()
    for key, loaded_value in loaded.config.to_dict().items():
        value = settings.get(key, loaded_value)
        # A classifier finds the end of a text by this token. Without one, it refuses a batch.
        pools_by_token = key == "pad_token_id" and loaded_value is not None and not base.can_generate()
        is_read = pools_by_token or not IRRELEVANT_SETTING.fullmatch(key)
        if is_read and not isinstance(value, dict) and value != loaded_value:
            yield f"the adapter's base has {key}={value!r}, but the base that it names has {loaded_value!r}"
