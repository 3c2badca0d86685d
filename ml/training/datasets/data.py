"""Datasets: named fields with one row per sample, their Merkle commitments, and the MNIST readers.

A dataset maps field names to arrays whose first dimension indexes samples. Its *root* is that of the tree over the
tensor roots of (sample, field), sample-major, with fields in the given order.
"""

from __future__ import annotations

import gzip
import re
import struct
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import lru_cache
from itertools import chain, islice
from pathlib import Path
from zipfile import BadZipFile

import numpy as np

from solvent.ml.training.datasets.dtypes import narrow, type_in_torch
from solvent.ml.training.datasets.errors import DataMalformed as DataMalformed
from solvent.ml.training.datasets.errors import DataMissing as DataMissing
from solvent.ml.training.datasets.npz import read_npz
from solvent.ml.training.datasets.repeated_rows import RepeatedRows
from solvent.ml.training.large_arrays import LARGE, RESIDENT_BYTES, allocate_array, page_out, read_in_pieces
from solvent.ml.training.paged_trees import PagedTree
from solvent.runtime.codec import Hash
from solvent.runtime.commitments import CHUNK, CHUNK_BYTES, sample_roots
from solvent.runtime.hashing import HASH_BYTES, hash_rows, split_hashes
from solvent.runtime.trees import Tree, climb, depth_of, root_of
from solvent.runtime.vm.job import DataSource, Field

Array = np.ndarray
_DTYPE_NAMES = {"uint8": "u8", "int32": "i32", "uint32": "u32", "float32": "f32"}
DIGITS = Path(__file__).parents[1] / "digits"
"""5,000 digits of MNIST; the NOTICE there has their source and licence."""
SHUFFLE_SEED = 20_240_229
"""Fixed: a sorted file becomes the same shuffled data set everywhere."""
SPLIT_MARK = re.compile("^(train|test)_|_(train|test)$")
"""The parts of an array's name that mark its split."""
REPORTED_SAMPLES = 256
"""Samples that are hashed between two reports of progress."""
HASHED_LEVELS = 12
"""Levels of the data tree that are hashed in one call."""
TOP_LEVELS = 10
"""Levels of the data tree that are kept in memory. A page below them has at most 1/512 of the leaves."""
TEST_FRACTION = 5
"""One in this many samples is held out if a source has no test set."""


@dataclass(frozen=True, slots=True)
class ColumnNames:
    """What the source of a dataset called its parts. Other data for the same model must be arranged alike."""

    target: str = ""
    """The target's column in a table."""
    features: tuple[str, ...] = ()
    """The columns that the field ``features`` has, in order."""
    classes: tuple[str, ...] = ()
    """The names of the classes, by number."""
    fields: tuple[str, ...] = ()
    """The fields in order; `Dataset.names` fills this in."""


@dataclass(frozen=True, slots=True)
class Dataset:
    """Samples as named fields, in a fixed order. ``fields[name]`` has shape (samples, *field shape).

    ``types`` has the PyTorch dtypes of fields that a model takes in another dtype than the stored one: ``int64`` or
    ``bool``. ``note`` tells the user which target was inferred, and its classes. ``named_classes`` is the number of
    classes if they were numbered by their names, and else 0.
    """

    fields: dict[str, Array]
    types: Mapping[str, str] = field(default_factory=dict)
    note: str = ""
    named_classes: int = 0
    columns: ColumnNames = ColumnNames()

    def __post_init__(self) -> None:
        lengths = {name: len(array) for name, array in self.fields.items()}
        if len(set(lengths.values())) != 1:
            raise DataMalformed(f"all fields must have the same number of samples, got {lengths}")
        for name, array in self.fields.items():
            if array.dtype.name not in _DTYPE_NAMES:
                raise DataMalformed(f"field {name!r} is {array.dtype}; use one of {', '.join(_DTYPE_NAMES)}")

    def __len__(self) -> int:
        return len(next(iter(self.fields.values())))

    @property
    def layout(self) -> tuple[Field, ...]:
        """The fields as a job's data source names them."""
        return tuple(
            Field(name=name, dtype=_DTYPE_NAMES[array.dtype.name], shape=array.shape[1:])
            for name, array in self.fields.items()
        )

    @property
    def names(self) -> ColumnNames:
        """The names of its columns, classes and fields."""
        return replace(self.columns, fields=tuple(self.fields))

    @property
    def root(self) -> Hash:
        return data_root_of(self.fields, self.layout)

    def source(self, order_seed: Hash, batch_size: int) -> DataSource:
        """Return the data source of a job over all samples."""
        return DataSource(
            root=self.root,
            sample_count=len(self),
            fields=self.layout,
            order_seed=order_seed,
            batch_size=batch_size,
        )

    def take(self, indices: Array | slice) -> Dataset:
        """Select samples. A slice is not copied."""
        return replace(self, fields={name: _pick(array, indices) for name, array in self.fields.items()})

    def select(self, names: Collection[str]) -> Dataset:
        """Select fields, keeping the dataset's order."""
        return replace(self, fields={name: array for name, array in self.fields.items() if name in names})


def _pick(array: Array, indices: Array | slice) -> Array:
    if isinstance(indices, slice):
        return np.ascontiguousarray(array[indices])
    picked = allocate_array((len(indices), *array.shape[1:]), array.dtype)
    rows = max(1, LARGE // max(1, array[:1].nbytes))
    for first in range(0, len(indices), rows):
        chosen = indices[first : first + rows]
        order = np.argsort(chosen)  # a file is read from its beginning to its end
        picked[first + order] = array[chosen[order]]
    return picked


def data_tree_of(arrays: Mapping[str, Array], fields: tuple[Field, ...], top: Tree | None = None) -> Tree:
    """Return the tree that commits to every (sample, field); leaf = sample * fields + field.

    A path hashes the samples of one page again. ``top`` is the result of `build_data_top`, if that is known.
    """
    width = _count_leaves(arrays, fields)
    page_leaves = 1 << _count_page_levels(width)

    @lru_cache(maxsize=1)
    def read_page(page: int) -> bytes:
        first, skipped = divmod(page * page_leaves, len(fields))
        end = -(-(page + 1) * page_leaves // len(fields))
        samples = {field.name: arrays[field.name][first:end] for field in fields}
        return b"".join(islice(_sample_roots(samples, fields), skipped, skipped + page_leaves))

    return PagedTree(width, top or build_data_top(arrays, fields), read_page)


def build_data_top(arrays: Mapping[str, Array], fields: tuple[Field, ...]) -> Tree:
    """Hash all samples, and return the upper `TOP_LEVELS` of their tree."""
    levels = _count_page_levels(_count_leaves(arrays, fields))
    leaves = _sample_roots(arrays, fields)
    roots = []
    while page := b"".join(islice(leaves, 1 << levels)):
        roots.append(climb(page, levels))
    return Tree(roots, levels)


def _count_leaves(arrays: Mapping[str, Array], fields: tuple[Field, ...]) -> int:
    return sum(len(arrays[field.name]) for field in fields)


def _count_page_levels(width: int) -> int:
    return max(depth_of(width) - TOP_LEVELS, 0)


def data_root_of(
    arrays: Mapping[str, Array], fields: tuple[Field, ...], advance: Callable[[int], None] = lambda _: None
) -> Hash:
    """Compute the root of `data_tree_of` for data of any size. ``advance`` gets the number of hashed samples."""
    width = _count_leaves(arrays, fields)
    if not width:
        return root_of(())
    levels = min(depth_of(width), HASHED_LEVELS)
    page_bytes = HASH_BYTES << levels
    pages = []
    leaves = b""
    done = 0
    columns = [_hash_blocks(arrays[field.name]) for field in fields]
    for blocks in zip(*columns, strict=True):
        leaves += np.stack(blocks, axis=1).tobytes()
        whole = len(leaves) - len(leaves) % page_bytes
        pages += split_hashes(climb(leaves[:whole], levels)) if whole else []
        leaves = leaves[whole:]
        done += len(blocks[0])
        advance(done)
    pages += [climb(leaves, levels)] if leaves else []
    return Tree(pages, levels).root


def _hash_blocks(column: Array | RepeatedRows) -> Iterator[Array]:
    """Yield the roots of a field's samples, as rows of bytes, `REPORTED_SAMPLES` at a time."""
    starts = range(0, len(column), REPORTED_SAMPLES)
    if isinstance(column, RepeatedRows):  # each row is hashed once
        distinct = allocate_array((len(column.rows), HASH_BYTES), np.uint8)
        for first, block in zip(starts, _hash_blocks(column.rows), strict=False):
            distinct[first : first + len(block)] = block
        yield from (distinct[column.index[first : first + REPORTED_SAMPLES]] for first in starts)
        return
    if column.nbytes < RESIDENT_BYTES and 0 < (size := column[:1].nbytes) <= CHUNK_BYTES:  # labels, above all
        content = np.ascontiguousarray(column).reshape(len(column), -1).view(np.uint8)
        blocks = (hash_rows(CHUNK, content[first : first + REPORTED_SAMPLES].ravel().data, size) for first in starts)
    else:
        roots = _field_roots(np.ascontiguousarray(column))
        blocks = (b"".join(islice(roots, REPORTED_SAMPLES)) for _ in starts)
    yield from (np.frombuffer(block, np.uint8).reshape(-1, HASH_BYTES) for block in blocks)
    page_out(column)


def _sample_roots(arrays: Mapping[str, Array], fields: tuple[Field, ...]) -> Iterator[bytes]:
    roots = [_field_roots(np.ascontiguousarray(arrays[field.name])) for field in fields]
    return chain.from_iterable(zip(*roots, strict=True))


def _field_roots(column: Array) -> Iterator[bytes]:
    content = column.reshape(-1).view("u1").data
    if not content:
        yield from sample_roots(content, len(column))
        return
    sample_bytes = len(content) // len(column)
    for piece in read_in_pieces(content, sample_bytes):
        yield from sample_roots(piece, len(piece) // sample_bytes)


def split(dataset: Dataset, test_samples: int) -> tuple[Dataset, Dataset]:
    """(train, test): the last ``test_samples`` are held out."""
    if not 0 < test_samples < len(dataset):
        raise DataMalformed(f"cannot hold out {test_samples} of {len(dataset)} samples")
    return dataset.take(slice(None, -test_samples)), dataset.take(slice(-test_samples, None))


def shuffled(dataset: Dataset) -> Dataset:
    """Return the samples in a fixed random order, the same on every machine (NumPy keeps PCG64 stable)."""
    keys = np.random.PCG64(SHUFFLE_SEED).random_raw(len(dataset))
    return dataset.take(np.argsort(keys, kind="stable"))


def load_mnist(path: str | Path | None = None) -> tuple[Dataset, Dataset]:
    """(train, test) with fields ``pixels`` u8 (784,) and ``label`` i32 ().

    ``path`` is a folder with IDX files (plain or .gz; the t10k files become the test set where present); without it,
    the 5,000 digits that come with Solvent are used. Raises `DataMissing` or `DataMalformed`.
    """
    return _load_idx_folder(DIGITS if path is None else Path(path))


def load_arrays(path: Path, holds_out: bool = True) -> tuple[Dataset, Dataset]:
    """Load (train, test) from an .npz file, whose first array is the input and second the target.

    Arrays named test_... or ..._test are held out. Without any, the last fifth of the samples is, after a shuffle if
    they are sorted by class; or none, unless it ``holds_out``.
    """
    try:
        stored = read_npz(path)
    except (OSError, ValueError, EOFError, BadZipFile) as error:
        raise DataMalformed(f"{path} is not an .npz file of arrays: {error}") from None
    held_out = {name for name in stored if name.startswith("test_") or name.endswith("_test")}
    fields = {name: SPLIT_MARK.sub("", name) if held_out else name for name in stored}
    types = {fields[name]: kind for name, array in stored.items() if (kind := type_in_torch(array.dtype))}
    arrays = {name: narrow(name, array) for name, array in stored.items()}
    train = Dataset({fields[name]: array for name, array in arrays.items() if name not in held_out}, types)
    if held_out:
        return train, Dataset({fields[name]: array for name, array in arrays.items() if name in held_out})
    if not holds_out:
        return train, train.take(slice(0))
    is_sorted = any(map(_is_sorted_by_class, train.fields.values()))
    return split(shuffled(train) if is_sorted else train, max(1, len(train) // TEST_FRACTION))


def _is_sorted_by_class(labels: Array) -> bool:
    if labels.ndim != 1 or labels.dtype == np.float32:
        return False
    changes = int((labels[1:] != labels[:-1]).sum())
    return 0 < changes < len(labels) / 2 and changes == len(np.unique(labels)) - 1


def _load_idx_folder(folder: Path) -> tuple[Dataset, Dataset]:
    train = _read_idx_pair(folder, "train")
    if train is None:
        raise DataMissing(
            f"{folder} holds no data: expected tables, one subfolder of images per class, or the files "
            "train-images-idx3-ubyte and train-labels-idx1-ubyte"
        )
    test = _read_idx_pair(folder, "t10k")
    return (train, test) if test is not None else split(shuffled(train), len(train) // TEST_FRACTION)


def _read_idx_pair(folder: Path, split: str) -> Dataset | None:
    images, labels = _find(folder, f"{split}-images", 3), _find(folder, f"{split}-labels", 1)
    if images is None or labels is None:
        return None
    pixels = read_idx(images)
    return Dataset({"pixels": pixels.reshape(len(pixels), -1), "label": read_idx(labels).astype(np.int32)})


def _find(folder: Path, start: str, rank: int) -> Path | None:
    """An IDX file under the names in use: ``train-images-idx3-ubyte``, ``train-images.idx3-ubyte``, each maybe .gz."""
    names = [f"{start}{mark}idx{rank}-ubyte{end}" for mark in "-." for end in ("", ".gz")]
    return next((folder / name for name in names if (folder / name).is_file()), None)


def read_idx(path: Path) -> Array:
    """An unsigned-byte IDX file, plain or gzip-compressed, as an array."""
    try:
        data = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
        zeros, kind, rank = struct.unpack_from(">HBB", data)
        shape = struct.unpack_from(f">{rank}I", data, 4)
    except (OSError, EOFError, struct.error) as error:
        raise DataMalformed(f"{path} is not an IDX file: {error}") from None
    body = np.frombuffer(data, dtype=np.uint8, offset=4 + 4 * rank)
    count = 1
    for size in shape:
        count *= size
    if zeros != 0 or kind != 8 or rank == 0 or len(body) != count or count == 0:
        raise DataMalformed(f"{path} does not hold unsigned bytes of shape {list(shape)}")
    return body.reshape(shape).copy()
