"""The vision-language models of Transformers on batches of one shape.

The library's own code still encodes the images, and the comparison runs it unchanged. These things keep it from being
one program:

- Models of the Qwen-VL family compute shapes from the images' sizes. So all rows must have the same sizes, which are
  recorded as a constant. They list the patches of all images as rows, which are stored with the row of their text.
- They also find each token's rotary position in a Python loop. Its result is recorded as a field.
- Idefics 3 and SmolVLM leave out the black images that pad a row. Here those are encoded last, and never used.
- All of them check that images and image tokens match, which a program cannot. So each recorded batch is checked.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from fractions import Fraction
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import _get_current_function_mode_stack

from solvent.ml.capture.data_dependent.known_values import KnownValues, computing_really
from solvent.ml.capture.frontends.trainers.errors import UnsupportedTrainer
from solvent.ml.capture.user_step.side_effects import TraceableSideEffects
from solvent.ml.patching import assigning

PIXELS = "pixel_values"
TOKENS = "input_ids"
SIZE_FIELDS = ("image_grid_thw", "image_sizes")
"""The fields with the size of each image."""
ROW_SIZES = "image_sizes_of_each_row"
"""A constant of the recording: the name of the field with the sizes, and its values for one row."""
POSITIONS = "rotary_positions"
"""A field [rows, axes, tokens] with the result of the model's ``get_rope_index``."""
PADS_IMAGES = ("idefics3", "smolvlm")
"""The model types whose processors fill each row with black images."""
ONE_SIZE = "resize all images to one width and height before the processor gets them"
PROCESSOR_SETTINGS = {
    "image_grid_thw": f"{ONE_SIZE}, or, if they have one aspect ratio, set the processor's min_pixels and max_pixels "
    "to one value",
    "image_sizes": f"{ONE_SIZE}, since its image_grid_pinpoints or size keep their aspect ratio",
    "gemma3": "set the processor's do_pan_and_scan=False",
}
"""By the field with the sizes, or by model type: what gives all images one shape."""
FIXED_CROP = "set the processor's do_resize=True and do_center_crop=True, or a size with height and width"
VARYING = (
    "{model} needs shapes that depend on the data, because {difference}, but a program's are fixed: give every "
    "row the same number of images, and {setting}"
)
TRUNCATED = (
    "a batch has {tokens:,} image tokens for {images:,} images, but the first has {first} for each: leave out the "
    "truncation that cuts them (max_length=None), and put one placeholder for each image into the text"
)
NO_VIDEOS = "videos are not supported, because their shapes depend on the data: pass a fixed number of frames as images"


class ImageBatches:
    """Prepares the batches of a model that inserts images among its tokens. Mutable: it remembers the first."""

    def __init__(self, model: nn.Module) -> None:
        self._model = model
        self._first: dict[str, Any] = {}

    def prepare(self, inputs: Mapping[str, Any]) -> dict[str, Any]:
        """Return the fields to record of a batch. Other models' batches stay as they are.

        :raises UnsupportedTrainer: if its images do not fit the program of the first batch.
        """
        fields = dict(inputs)
        if "video_grid_thw" in fields:
            raise UnsupportedTrainer(NO_VIDEOS)
        has_images = isinstance(fields.get(PIXELS), Tensor)
        if not (has_images or self._first) or TOKENS not in fields or not (mergers := list_mergers(self._model)):
            return fields
        merger = mergers[0]
        accepted = inspect.signature(merger.get_image_features).parameters
        size_field = next((name for name in SIZE_FIELDS if name in accepted and name in fields), None)
        setting = PROCESSOR_SETTINGS.get(size_field or merger.config.model_type, FIXED_CROP)

        def refuse(difference: str) -> UnsupportedTrainer:
            return UnsupportedTrainer(
                VARYING.format(model=type(merger).__name__, difference=difference, setting=setting)
            )

        if not has_images:
            raise refuse("some batches have no image")
        pixels = fields[PIXELS]
        rows = len(fields[TOKENS])
        if merger.config.model_type in PADS_IMAGES:
            self._validate_tokens(merger, fields[TOKENS], max(1, int(_find_real_images(pixels).sum())))
            return fields
        images = len(fields[size_field]) if size_field else len(pixels)
        first_count = self._first.setdefault("images in a row", Fraction(images, rows))
        if images != first_count * rows or (size_field and images % rows):
            raise refuse(f"a batch of {rows} rows has {images} images or crops, and rows have {first_count} at first")
        if size_field:
            sizes = fields[size_field].unflatten(0, (rows, -1)).tolist()
            first_sizes = self._first.setdefault("sizes", sizes[0])
            if other_sizes := next((row for row in sizes if row != first_sizes), None):
                raise refuse(f"{size_field} is {first_sizes} in one row and {other_sizes} in another")
        elif (first_shape := self._first.setdefault("shape", pixels.shape[1:])) != pixels.shape[1:]:
            raise refuse(f"images have the shapes {list(first_shape)} and {list(pixels.shape[1:])}")
        self._validate_tokens(merger, fields[TOKENS], images)
        if size_field:
            if hasattr(merger, "get_rope_index") and "position_ids" not in fields:
                fields[POSITIONS] = _compute_positions(merger, fields)
            del fields[size_field]
            fields[ROW_SIZES] = size_field, self._first["sizes"]
            fields[PIXELS] = pixels.unflatten(0, (rows, -1))
        return fields

    def _validate_tokens(self, merger: Any, tokens: Tensor, images: int) -> None:
        """The comparison with PyTorch has the library check the first batch, so the others must be like it."""
        count = int((tokens == merger.config.image_token_id).sum())
        first = self._first.setdefault("tokens of an image", Fraction(count, images))
        if count != first * images:
            raise UnsupportedTrainer(TRUNCATED.format(tokens=count, images=images, first=first))


@contextmanager
def encoding_images(model: nn.Module, batch: dict[str, Any]) -> Iterator[None]:
    """Give a prepared batch the library's form again, and make its model traceable in this block."""
    if PIXELS not in batch:
        yield
        return
    mergers = list_mergers(model)
    known: list[tuple[Tensor, Any]] = []
    with ExitStack() as stack:
        if ROW_SIZES in batch:
            size_field, row_sizes = batch.pop(ROW_SIZES)
            sizes = row_sizes * len(batch[PIXELS])
            batch[size_field] = torch.tensor(sizes)
            batch[PIXELS] = batch[PIXELS].flatten(0, 1)
            known.append((batch[size_field], sizes))
        if POSITIONS in batch:
            get_positions = partial(_get_positions, batch.pop(POSITIONS))
            for merger in mergers:
                stack.enter_context(assigning(merger, get_rope_index=get_positions, rope_deltas=None))
        if _is_traced():
            stack.enter_context(tracing_images(model, known))
        yield


@contextmanager
def tracing_images(model: nn.Module, known: list[tuple[Tensor, Any]]) -> Iterator[None]:
    """Make a model encode images with static shapes in this block. ``known`` has traced sizes with their values."""
    with ExitStack() as stack:
        for merger in list_mergers(model):
            if merger.config.model_type in PADS_IMAGES:
                encode = partial(_encode_real_images_first, merger.get_image_features)
            else:
                encode = partial(_encode_with_known_sizes, merger.get_image_features, known)
            if known or merger.config.model_type in PADS_IMAGES:
                stack.enter_context(assigning(merger, get_image_features=encode))
        for layer in model.modules():
            if hasattr(type(layer), "_deepstack_process"):
                stack.enter_context(assigning(layer, _deepstack_process=_add_to_image_tokens))
        yield


def list_mergers(model: nn.Module) -> list[Any]:
    """Return the modules that put encoded images in the place of tokens: the model's, and those of a teacher."""

    def is_merger(layer: nn.Module) -> bool:
        kind = type(layer)  # PEFT's wrappers pass on what an instance lacks
        inserts = hasattr(kind, "get_placeholder_mask") or hasattr(kind, "inputs_merger")
        return inserts and hasattr(kind, "get_image_features") and hasattr(layer.config, "image_token_id")

    return [layer for layer in model.modules() if is_merger(layer)]


def _is_traced() -> bool:
    """Return whether the loss runs on tensors without values, for the tracer or for the guard."""
    modes = _get_current_function_mode_stack()  # type: ignore[no-untyped-call]
    return any(isinstance(mode, TraceableSideEffects) for mode in modes)


def _compute_positions(merger: Any, fields: Mapping[str, Any]) -> Tensor:
    accepted = inspect.signature(merger.get_rope_index).parameters
    if missing := [name for name in ("mm_token_type_ids",) if name in accepted and name not in fields]:
        raise UnsupportedTrainer(f"{type(merger).__name__} needs {missing[0]}: keep this result of the processor")
    positions: Tensor
    positions, _ = merger.get_rope_index(**{name: value for name, value in fields.items() if name in accepted})
    return positions.transpose(0, 1)


def _get_positions(recorded: Tensor, input_ids: Tensor, *_: Any, **__: Any) -> tuple[Tensor, None]:
    """Stand in for ``get_rope_index``, whose second result only generation reads."""
    rows, _axes, length = recorded.shape
    if input_ids.shape != (rows, length):
        raise UnsupportedTrainer(
            "the loss gives the model other tokens than those of the batch, whose rotary positions are recorded: "
            "change the tokens in the collator"
        )
    return recorded.transpose(0, 1), None


def _encode_with_known_sizes(
    encode: Callable[..., Any], known: list[tuple[Tensor, Any]], *args: Any, **kwargs: Any
) -> Any:
    values = KnownValues()
    for traced, numbers in known:
        with computing_really():
            values.know(traced, torch.tensor(numbers))
    with values:
        return encode(*args, **kwargs)


def _find_real_images(pixels: Tensor) -> Tensor:
    """Pixels [rows, images, channels, height, width] give a mask [rows * images]."""
    return (pixels != 0).flatten(0, 1).flatten(1).any(1)


def _encode_real_images_first(
    encode: Callable[..., Any], pixel_values: Tensor, pixel_attention_mask: Tensor | None = None, **kwargs: Any
) -> Any:
    """Encode the real images in their order, and then the first again for each black one.

    The image tokens take as many features from the front as there are, so they get those of the library.
    """
    is_real = _find_real_images(pixel_values)
    order = torch.sort((~is_real).long(), stable=True).indices
    order = torch.where(torch.arange(len(order)) < is_real.sum(), order, order[:1])

    def reorder(images: Tensor) -> Tensor:
        return images.flatten(0, 1).index_select(0, order).view(images.shape)

    pixels = reorder(pixel_values)
    mask = None if pixel_attention_mask is None else reorder(pixel_attention_mask)
    values = KnownValues()
    with computing_really():  # the library reads of the pixels only that no image is black
        values.know(pixels, torch.ones(()).expand(pixels.shape))
    with values:
        return encode(pixels, mask, **kwargs)


def _add_to_image_tokens(hidden: Tensor, is_image: Tensor, features: Tensor) -> Tensor:
    """Compute ``hidden[is_image] += features`` as Qwen3-VL does in its first layers, but with static shapes."""
    return hidden + torch.zeros_like(hidden).masked_scatter(is_image.unsqueeze(-1), features.to(hidden.dtype))
