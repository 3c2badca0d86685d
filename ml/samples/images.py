"""Decode images to one array, as a viewer shows them: upright, with transparency applied and all bits kept.

16-bit grayscale becomes floats from 0 to 1, and 32-bit images keep their values. If no pixel exceeds 255, both stay
bytes. Transparent images are drawn on white, or on black or gray if one would vanish. Hard-edged cutouts keep their
background color.

An ``Image`` column of `datasets` keeps its mode if all rows share it. Palettes become RGB, except in further image
columns, which are masks.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from solvent.ml.training.datasets.data import DataMalformed, DataMissing
from solvent.ml.training.large_arrays import allocate_array

if TYPE_CHECKING:
    from PIL.Image import Image

Array = np.ndarray
SUFFIXES = (
    *(".jpg", ".jpeg", ".jfif", ".jp2", ".png", ".apng", ".gif", ".webp", ".avif", ".heic"),
    *(".bmp", ".pbm", ".pgm", ".ppm", ".pnm", ".tga", ".tif", ".tiff"),
)
PLAIN_MODES = ("1", "L", "LA", "RGB", "RGBA", "CMYK", "I", "I;16", "F")
"""Pillow's modes whose pixels are intensities, not indices into a palette."""
BACKGROUNDS = (None, 255, 0, 128)
"""Gray levels to show behind transparent pixels, the preferred first. None keeps the colors stored in those pixels."""
FAINT = 16
"""A drawing that differs from its background by fewer gray levels counts as invisible."""


@dataclass(frozen=True, slots=True)
class Source:
    """An image that is not decoded yet."""

    name: str
    load: Callable[[], Path | bytes | Image]
    kept_modes: tuple[str, ...] = ()
    """If all images of a column have the same one of these modes, they are not converted to RGB."""


def image_file(path: Path) -> Source:
    """Return the source for a file."""
    return Source(str(path), lambda: path)


def decode_columns(splits: Sequence[Mapping[str, Array]]) -> list[dict[str, Array]]:
    """Replace columns of `Source` by pixels. The splits of a dataset are decoded together, so they get one format."""
    decoded = [dict(split) for split in splits]
    for name, column in splits[0].items():
        if len(column) and isinstance(column[0], Source):
            having = [split for split in decoded if name in split]
            pixels = read_images([source for split in having for source in split[name]])
            for split in having:
                split[name], pixels = pixels[: len(split[name])], pixels[len(split[name]) :]
    return decoded


def read_images(sources: Sequence[Source]) -> Array:
    """Decode images of one size to (images, 3, height, width): bytes, or floats if a pixel needs more than 8 bits.

    Raises `DataMalformed` with the name of an image that does not fit.
    """
    modes: dict[str, str] = {}
    whites: dict[int | None, str] = {}
    backgrounds, fits_bytes = list(BACKGROUNDS), True
    for source in sources:
        with _open(source) as image:
            _refuse_frames(source, image)
            white = _white_level(image)
            modes.setdefault(image.mode, source.name)
            whites.setdefault(white, f"{source.name} has mode {image.mode}")
            if white != 255:
                values = np.asarray(image)
                if not np.isfinite(values).all():
                    raise DataMalformed(f"{source.name} has pixels that are NaN or infinite: replace them")
                fits_bytes = fits_bytes and np.array_equal(values, values.clip(0, 255).round())
            elif image.has_transparency_data:
                rgba = np.asarray(image.convert("RGBA"))
                backgrounds = [background for background in backgrounds if _is_visible(rgba, background)]
    if len(modes) == 1 and next(iter(modes)) in sources[0].kept_modes:
        return _stack(sources, np.asarray)
    if None in whites and len(whites) > 1:
        other = next(example for white, example in whites.items() if white is not None)
        raise DataMalformed(f"{whites[None]}, which has no fixed range, and {other}: save all images in one mode")
    background = backgrounds[0] if backgrounds else BACKGROUNDS[-1]
    if len(whites) == 1 and fits_bytes:
        return _stack(sources, lambda image: _to_bytes(image, background))
    return _stack(sources, lambda image: _to_floats(image, background))


@contextmanager
def _open(source: Source) -> Iterator[Image]:
    try:
        from PIL import Image
    except ModuleNotFoundError:
        raise DataMissing(f"reading {source.name} requires Pillow: pip install pillow") from None
    try:
        loaded = source.load()
        file = io.BytesIO(loaded) if isinstance(loaded, bytes) else loaded
        with file if isinstance(file, Image.Image) else Image.open(file) as image:
            yield image
    except (OSError, ValueError, SyntaxError, EOFError, Image.DecompressionBombError) as error:
        raise DataMalformed(f"{source.name} is not a readable image: {error}") from None


def _refuse_frames(source: Source, image: Image) -> None:
    """Refuse animations and stacks. The further frames of a camera's JPEG, and a TIFF's smaller pages, are previews."""
    frames = getattr(image, "n_frames", 1)
    if frames == 1 or image.format == "MPO":
        return
    if image.format == "TIFF":
        width = image.width
        image.seek(1)
        is_preview = image.width < width
        image.seek(0)
        if is_preview:
            return
    raise DataMalformed(f"{source.name} has {frames} frames: save each frame as an image, or pass an array as DATA")


def _white_level(image: Image) -> int | None:
    """Return the pixel value of white; None for 32-bit integers and floats. Pillow opens a 16-bit PGM in mode I."""
    if image.mode.startswith("I;16") or (image.mode, image.format) == ("I", "PPM"):
        return 65535
    return None if image.mode in ("I", "F") else 255


def _is_visible(rgba: Array, background: int | None) -> bool:
    """Check that an image can be told from this background."""
    colors, alpha = rgba[..., :3], rgba[..., 3]
    if alpha.min() == 255:
        return True
    if background is None:
        hidden = colors[alpha == 0]
        is_cutout = np.isin(alpha, (0, 255)).all() and (hidden == hidden[0]).all()
        return bool(is_cutout and not (colors[alpha == 255] == hidden[0]).all(axis=1).any())
    return not alpha.any() or bool(np.abs(colors[alpha > 0].astype(np.int16) - background).max() >= FAINT)


def _to_bytes(image: Image, background: int | None) -> Array:
    from PIL import Image

    if _white_level(image) != 255:
        return np.dstack([np.asarray(image).astype(np.uint8)] * 3)
    if image.has_transparency_data:
        image = image.convert("RGBA")
        if background is not None:
            image = Image.alpha_composite(Image.new("RGBA", image.size, (*[background] * 3, 255)), image)
    return np.asarray(image.convert("RGB"))


def _to_floats(image: Image, background: int | None) -> Array:
    white = _white_level(image)
    values = _to_bytes(image, background) if white == 255 else np.dstack([np.asarray(image)] * 3)
    return values.astype(np.float32) / np.float32(white or 1)


def _stack(sources: Sequence[Source], convert: Callable[[Image], Array]) -> Array:
    from PIL import ImageOps

    def read(source: Source) -> Array:
        with _open(source) as image:
            ImageOps.exif_transpose(image, in_place=True)
            pixels = convert(image)
        return pixels.transpose(2, 0, 1) if pixels.ndim == 3 else pixels

    first = read(sources[0])
    images = allocate_array((len(sources), *first.shape), first.dtype)
    for row, source in enumerate(sources):
        pixels = read(source)
        if pixels.shape != first.shape:
            raise DataMalformed(
                f"{source.name} has {pixels.shape[-1]} x {pixels.shape[-2]} pixels, but {sources[0].name} has "
                f"{first.shape[-1]} x {first.shape[-2]} (after EXIF rotation): resize all to one size, or pass a "
                "Dataset with a resizing transform"
            )
        images[row] = pixels
    return images
