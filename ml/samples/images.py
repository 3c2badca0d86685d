"""Folders of pictures, one subfolder a class, as torchvision's ``ImageFolder`` reads them: RGB, classes by name."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from solvent.ml.samples.tables import list_classes
from solvent.ml.training.data import DataMalformed, DataMissing, Dataset
from solvent.ml.training.large_arrays import room_for

SUFFIXES = (".jpg", ".jpeg", ".png", ".ppm", ".bmp", ".pgm", ".tif", ".tiff", ".webp")


def image_classes(folder: Path) -> dict[str, list[Path]]:
    """The pictures of each subfolder that has any, in the order of the names."""
    folders = sorted(entry for entry in folder.iterdir() if entry.is_dir() and not entry.name.startswith("."))
    found = {one.name: sorted(path for path in one.rglob("*") if path.suffix.lower() in SUFFIXES) for one in folders}
    return {name: paths for name, paths in found.items() if paths}


def read_images(classes: dict[str, list[Path]], names: tuple[str, ...]) -> Dataset:
    """Fields ``image`` u8 (3, height, width) and ``label``, the place of the class in ``names``."""
    strange = next((name for name in classes if name not in names), None)
    if strange is not None:
        raise DataMalformed(f"the test pictures have a class {strange!r}, which the training pictures lack")
    labelled = [(path, names.index(name)) for name, paths in classes.items() for path in paths]
    first = _read(labelled[0][0])
    images = room_for((len(labelled), *first.shape), np.uint8)
    for row, (path, _) in enumerate(labelled):
        image = _read(path)
        if image.shape != first.shape:
            raise DataMalformed(
                f"{path} has {image.shape[2]} x {image.shape[1]} pixels, and {labelled[0][0]} {first.shape[2]} x "
                f"{first.shape[1]}: bring all to one size, or give DATA = torchvision.datasets.ImageFolder(...) with a "
                "transform that does"
            )
        images[row] = image
    labels = np.array([label for _, label in labelled], np.int32)
    return Dataset({"image": images, "label": labels}, note=f"the classes are {list_classes(names)}")


def _read(path: Path) -> np.ndarray:
    try:
        from PIL import Image
    except ModuleNotFoundError:
        raise DataMissing(f"{path} needs a library that reads pictures: pip install pillow") from None
    try:
        with Image.open(path) as picture:
            return np.asarray(picture.convert("RGB")).transpose(2, 0, 1)
    except (OSError, ValueError) as error:
        raise DataMalformed(f"{path} is no picture that can be read: {error}") from None
