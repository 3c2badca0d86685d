"""Scoring the vision-language models of Transformers, which put encoded images in the place of tokens."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import numpy as np
from torch import nn

from solvent.ml.capture.evaluation.binding import CannotEvaluate
from solvent.ml.capture.evaluation.rows import SIZED_IMAGES, TOKEN_IDS
from solvent.ml.capture.frontends.trainers.libraries.vision_language import (
    PADS_IMAGES,
    PIXELS,
    SIZE_FIELDS,
    list_mergers,
    tracing_images,
)
from solvent.ml.capture.graph.builder import UnsupportedOperator
from solvent.ml.training.datasets.data import Dataset


@contextmanager
def scoring_images(model: nn.Module, data: Dataset) -> Iterator[None]:
    """Make such a model traceable on these rows in this block. Raises `CannotEvaluate` for one that cannot be."""
    mergers = list_mergers(model) if {PIXELS, TOKEN_IDS} <= data.fields.keys() else []
    if not mergers:
        yield
        return
    if mergers[0].config.model_type in PADS_IMAGES:
        _validate_tokens(data, mergers[0].config.image_token_id)
    try:
        with tracing_images(model, known=[]):
            yield
    except UnsupportedOperator as error:
        if size_field := next((name for name in SIZE_FIELDS if name in data.fields), None):
            raise CannotEvaluate(SIZED_IMAGES.format(size_field)) from error
        raise


def _validate_tokens(data: Dataset, image_token: int) -> None:
    """A program cannot check this, and would give the rest of a batch the images of other rows."""
    pixels = data.fields[PIXELS]
    images = pixels.reshape(*pixels.shape[:2], -1).any(2).sum(1)  # black ones are padding
    tokens = (data.fields[TOKEN_IDS] == image_token).sum(1)
    tokens_per_image = max(1, (tokens // np.maximum(images, 1)).max())
    is_wrong = tokens != images * tokens_per_image
    if is_wrong.any():
        row = is_wrong.argmax()
        raise CannotEvaluate(
            f"row {row:,} has {tokens[row]:,} image tokens for {images[row]:,} images, but others have "
            f"{tokens_per_image:,} for each: turn truncation off, and put one placeholder for each image into the text"
        )
