"""Image folders, compared with what Pillow reads and shows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image, ImageOps

from solvent.ml.samples.sources import load_data
from solvent.ml.training.datasets.data import DataMalformed


def write(folder: Path, colours: list[int], size: tuple[int, int] = (5, 4)) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for number, colour in enumerate(colours):
        Image.new("RGB", size, (colour, 0, 7)).save(folder / f"{number}.png")


def test_classes_are_numbered_by_name_and_a_fifth_is_held_out(tmp_path: Path) -> None:
    write(tmp_path / "dog", [10, 11, 12, 13, 14])
    write(tmp_path / "cat", [0, 1, 2, 3, 4])
    train, test = load_data(str(tmp_path), tmp_path)
    assert [(one.name, one.dtype, one.shape) for one in train.layout] == [
        ("image", "u8", (3, 4, 5)),
        ("label", "i32", ()),
    ]
    assert (len(train), len(test)) == (8, 2)
    for part in (train, test):
        assert np.array_equal(part.fields["label"], part.fields["image"][:, 0, 0, 0] >= 10)
        assert (part.fields["image"][:, 2] == 7).all()


def test_a_separate_folder_is_the_test_set(tmp_path: Path) -> None:
    write(tmp_path / "train" / "a", [1, 2])
    write(tmp_path / "train" / "b", [3])
    write(tmp_path / "val" / "b", [4])
    train, test = load_data(tmp_path, tmp_path)
    assert (train.fields["label"].tolist(), test.fields["label"].tolist()) == ([0, 0, 1], [1])
    write(tmp_path / "val" / "c", [4])
    with pytest.raises(DataMalformed, match="class 'c' that is missing"):
        load_data(tmp_path, tmp_path)


def test_images_that_do_not_fit_are_named(tmp_path: Path) -> None:
    write(tmp_path / "a", [1])
    write(tmp_path / "b", [1], size=(6, 4))
    with pytest.raises(DataMalformed, match=r"b/0.png has 6 x 4 pixels, .*a/0.png has 5 x 4"):
        load_data(tmp_path, tmp_path)
    (tmp_path / "b" / "0.png").write_bytes(b"no picture")
    with pytest.raises(DataMalformed, match=r"b/0.png is not a readable image"):
        load_data(tmp_path, tmp_path)


NOISE = np.random.default_rng(0).integers(0, 256, (4, 6, 4), dtype=np.uint8)
RGB, RGBA = Image.fromarray(NOISE[..., :3]), Image.fromarray(NOISE)
DEEP = np.random.default_rng(0).integers(0, 65536, (4, 6), dtype=np.uint16)


def read(folder: Path, *images: Image.Image, suffix: str = "png", **options: Any) -> np.ndarray:
    """Save images as the training split and load them, channels last."""
    for split, some in (("train", images), ("test", images[:1])):
        (folder / split / "a").mkdir(parents=True, exist_ok=True)
        for number, image in enumerate(some):
            image.save(folder / split / "a" / f"{number}.{suffix}", **options)
    train, test = load_data(folder, folder)
    assert np.array_equal(train.fields["image"][:1], test.fields["image"])
    return train.fields["image"].transpose(0, 2, 3, 1)


def shown(image: Image.Image, background: str) -> np.ndarray:
    return np.asarray(Image.alpha_composite(Image.new("RGBA", image.size, background), image.convert("RGBA")))[..., :3]


def drawing(ink: int, hidden: int) -> Image.Image:
    pixels = np.full((4, 6, 4), (hidden, hidden, hidden, 0), np.uint8)
    pixels[1:3, 2] = (ink, ink, ink, 255)
    return Image.fromarray(pixels)


@pytest.mark.parametrize(
    "name",
    [
        *("1.png", "1.pbm", "L.png", "L.pgm", "L.jpg", "LA.png", "P.png", "P.gif", "P.bmp", "RGBA.png"),
        *("RGB.png", "RGB.jpg", "RGB.webp", "RGB.tga", "RGB.jp2", "CMYK.jpg", "CMYK.tif", "YCbCr.jpg", "LAB.tif"),
    ],
)
def test_opaque_images_are_what_pillow_converts_to_rgb(name: str, tmp_path: Path) -> None:
    mode, suffix = name.split(".")
    found = read(tmp_path, RGB.convert(mode), suffix=suffix)
    with Image.open(tmp_path / f"train/a/0.{suffix}") as image:
        assert found.dtype == np.uint8
        assert np.array_equal(found[0], image.convert("RGB"))


@pytest.mark.parametrize(("suffix", "kind"), [("png", "<u2"), ("tif", "<u2"), ("tif", ">u2"), ("pgm", "<u2")])
def test_16_bits_are_kept_and_scaled_like_bytes(suffix: str, kind: str, tmp_path: Path) -> None:
    found = read(tmp_path, Image.fromarray(DEEP.astype(kind)), RGB, suffix=suffix)
    assert np.array_equal((found[0] * 65535).round(), np.dstack([DEEP] * 3))
    assert np.array_equal((found[1] * 255).round(), RGB)


@pytest.mark.parametrize("values", [DEEP.astype(np.int32) - 1000, DEEP.astype(np.float32) / 65535])
def test_32_bits_keep_their_values_and_do_not_mix_with_bytes(values: np.ndarray, tmp_path: Path) -> None:
    assert np.array_equal(read(tmp_path, Image.fromarray(values), suffix="tif")[0, ..., 1], values)
    with pytest.raises(DataMalformed, match=r"0.tif has mode [IF], which has no fixed range, and .*1.tif has mode RGB"):
        read(tmp_path, Image.fromarray(values), RGB, suffix="tif")


@pytest.mark.parametrize("kind", [np.uint16, np.int32, np.float32])
def test_bytes_in_a_wider_type_stay_bytes(kind: type, tmp_path: Path) -> None:
    image = Image.fromarray(NOISE[..., 0].astype(kind))
    assert read(tmp_path, image, suffix="tif").tobytes() == image.convert("RGB").tobytes()


def test_pixels_that_are_nan_are_refused(tmp_path: Path) -> None:
    with pytest.raises(DataMalformed, match="pixels that are NaN"):
        read(tmp_path, Image.new("F", (2, 2), float("nan")), suffix="tif")


@pytest.mark.parametrize(
    ("images", "background"),
    [
        ([RGBA, RGBA.convert("LA"), RGBA.quantize(8), RGB], "white"),
        ([drawing(0, 0), drawing(90, 0)], "white"),
        ([drawing(255, 255)], "black"),
        ([drawing(0, 0), drawing(255, 255)], "gray"),
        ([drawing(90, 0)], "black"),  # a cutout keeps the background that is stored in it
    ],
)
def test_transparent_images_get_a_background_on_which_all_are_visible(
    images: list[Image.Image], background: str, tmp_path: Path
) -> None:
    assert np.array_equal(read(tmp_path, *images), [shown(image, background) for image in images])


@pytest.mark.parametrize("suffix", ["png", "gif"])
def test_a_palette_may_have_a_transparent_entry(suffix: str, tmp_path: Path) -> None:
    image = Image.frombytes("P", (2, 1), b"\0\1")
    image.putpalette([0] * 6)
    assert read(tmp_path, image, suffix=suffix, transparency=0, optimize=False)[0, 0, :, 0].tolist() == [255, 0]


@pytest.mark.parametrize("suffix", ["jpg", "png", "tif", "webp"])
@pytest.mark.parametrize("orientation", [1, 2, 3, 6, 8])
def test_exif_orientation_is_applied(orientation: int, suffix: str, tmp_path: Path) -> None:
    exif = Image.Exif()
    exif[0x0112] = orientation
    found = read(tmp_path, RGB, suffix=suffix, exif=exif)
    with Image.open(tmp_path / f"train/a/0.{suffix}") as image:
        assert np.array_equal(found[0], ImageOps.exif_transpose(image))
    assert found.shape[1:3] == ((6, 4) if orientation > 4 else (4, 6))


@pytest.mark.parametrize("suffix", ["tif", "png", "gif", "webp"])
def test_several_frames_are_refused(suffix: str, tmp_path: Path) -> None:
    with pytest.raises(DataMalformed, match=f"0.{suffix} has 2 frames"):
        read(tmp_path, RGB, suffix=suffix, save_all=True, append_images=[ImageOps.flip(RGB)])


@pytest.mark.parametrize(("suffix", "kind"), [("tif", "TIFF"), ("jpg", "MPO")])
def test_a_preview_is_not_a_frame(suffix: str, kind: str, tmp_path: Path) -> None:
    found = read(tmp_path, RGB, suffix=suffix, format=kind, save_all=True, append_images=[RGB.resize((3, 2))])
    with Image.open(tmp_path / f"train/a/0.{suffix}") as image:
        assert np.array_equal(found[0], image)


@pytest.mark.parametrize(
    ("train", "test"),
    [("train", "test"), ("Training", "Testing"), ("seg_train", "seg_test"), ("data/train", "data/val")],
)
def test_split_folders_have_many_names_and_other_files_are_ignored(train: str, test: str, tmp_path: Path) -> None:
    write(tmp_path / train / "a", [1, 2])
    write(tmp_path / train / "b", [3])
    write(tmp_path / train / "b" / ".ipynb_checkpoints", [9])
    write(tmp_path / test / "b", [4])
    (tmp_path / "README.txt").write_text("Images of a and b.")
    (tmp_path / train / "a" / "._0.png").write_bytes(b"\0\5\x16\7")
    parts = load_data(tmp_path, tmp_path)
    assert [part.fields["image"][:, 0, 0, 0].tolist() for part in parts] == [[1, 2, 3], [4]]
    assert [part.fields["label"].tolist() for part in parts] == [[0, 0, 1], [1]]


def test_train_may_be_a_class(tmp_path: Path) -> None:
    write(tmp_path / "car", [1, 2])
    write(tmp_path / "train", [3, 4])
    assert load_data(tmp_path, tmp_path)[0].note == "the classes are 0 car, 1 train"


def test_images_without_labels_are_neither_held_out_nor_trained_on(tmp_path: Path) -> None:
    write(tmp_path / "test", [1])
    write(tmp_path / "train", [2, 3])
    with pytest.raises(DataMalformed, match=r"0.png has no label"):
        load_data(tmp_path, tmp_path)
    write(tmp_path / "train" / "a", [4])
    write(tmp_path / "val" / "a", [5])
    assert load_data(tmp_path, tmp_path)[1].fields["image"][:, 0, 0, 0].tolist() == [5]


@pytest.mark.parametrize("name", ["../outside.png", "absent.png"])
def test_metadata_lists_only_files_in_its_folder(name: str, tmp_path: Path) -> None:
    write(tmp_path / "data", [1])
    RGB.save(tmp_path / "outside.png")
    (tmp_path / "data/metadata.csv").write_text(f"file_name,label\n0.png,0\n{name},1\n")
    with pytest.raises(DataMalformed, match=r"file_name\[1\] is .*not a file below"):
        load_data("data", tmp_path)


def test_metadata_that_repeats_the_class_folders_changes_nothing(tmp_path: Path) -> None:
    write(tmp_path / "train/a", [1, 2])
    write(tmp_path / "train/b", [3])
    before = load_data(tmp_path, tmp_path)[0].root
    (tmp_path / "train/metadata.csv").write_text("file_name,label\nb/0.png,b\na/0.png,a\na/1.png,a\n")
    assert load_data(tmp_path, tmp_path)[0].root == before


def test_a_table_of_file_names_is_told_how_to_label_images(tmp_path: Path) -> None:
    write(tmp_path / "images", [1, 2])
    (tmp_path / "labels.csv").write_text("file,label\n0.png,a\n1.png,b\n")
    with pytest.raises(DataMalformed, match=r"labels.csv has no numeric .* metadata.csv"):
        load_data(tmp_path, tmp_path)
