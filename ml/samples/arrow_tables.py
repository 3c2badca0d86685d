"""Convert Arrow tables, and the files that pyarrow reads, to columns of NumPy arrays."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from solvent.ml.samples import json_lines
from solvent.ml.samples.chunked_tables import gather
from solvent.ml.samples.images import PLAIN_MODES, Source
from solvent.ml.samples.table_cells import NUMBER
from solvent.ml.training.datasets.data import DataMalformed, DataMissing
from solvent.ml.training.large_arrays import LARGE
from solvent.text.files import read_encoding, read_lines

Array = np.ndarray
FORMATS = {".parquet": "parquet", ".feather": "feather", ".jsonl": "json", ".ndjson": "json"}
"""The formats of `pyarrow.dataset`, by file suffix."""
JSON_BLOCK_BYTES = 1 << 20
"""pyarrow's default size of the blocks in which it parses JSON Lines."""
LINES_PER_BLOCK = 16
"""A line must fit into a block, and each block costs time for every column."""


def _import_dataset(path: Path) -> Any:
    try:
        from pyarrow import dataset
    except ModuleNotFoundError:
        raise DataMissing(f"reading {path} requires pyarrow: pip install pyarrow") from None
    return dataset


def read_file(path: Path, wanted: Collection[str]) -> dict[str, Array]:
    """Read a file in one of `FORMATS`. The index that pandas stored is left out, unless its name is ``wanted``."""
    dataset, kind = _import_dataset(path), FORMATS[path.suffix.lower()]
    from pyarrow import ArrowException, parquet

    try:
        if kind == "json":  # a dataset would infer the types from the first block alone
            return table_columns(_read_json_lines(path), wanted)
        file = dataset.dataset(path, format=kind)
        if kind == "parquet" and path.stat().st_size >= LARGE:
            columns = gather(parquet.ParquetFile(path).iter_batches(columns=_data_names(file.schema, wanted)))
            if columns is not None:
                return dict(columns)
        return table_columns(file.to_table(), wanted)
    except (OSError, ValueError, ArrowException) as error:
        is_parsed = kind == "json" and not isinstance(error, OSError)
        fault = json_lines.find_fault(path) if is_parsed else None
        raise DataMalformed(fault or f"{path} is not a readable {kind} file: {error}") from None


def _read_json_lines(path: Path) -> Any:
    """Read a table with the types that JSON has: a date stays text."""
    import pyarrow as pa
    from pyarrow import json

    longest_line = max((len(line.encode()) for line in read_lines(path, newline="\n")), default=0)
    block_size = max(JSON_BLOCK_BYTES, LINES_PER_BLOCK * longest_line)
    reading = json.ReadOptions(block_size=min(block_size, np.iinfo(np.int32).max))

    def parse(schema: Any = None) -> Any:
        with pa.transcoding_input_stream(pa.input_stream(path), read_encoding(path), "utf-8") as stream:
            return json.read_json(stream, reading, json.ParseOptions(explicit_schema=schema))

    table = parse()
    schema = pa.schema(_replace_timestamps(pa.struct(table.schema)))
    return table if schema == table.schema else parse(schema)


def _replace_timestamps(kind: Any) -> Any:
    """Return an Arrow type with text wherever it has timestamps."""
    import pyarrow as pa

    if pa.types.is_struct(kind):
        return pa.struct([member.with_type(_replace_timestamps(member.type)) for member in kind])
    if pa.types.is_list(kind):
        return pa.list_(_replace_timestamps(kind.value_type))
    return pa.string() if pa.types.is_timestamp(kind) else kind


def read_partitions(files: Sequence[Path], folder: Path) -> list[dict[str, Any]]:
    """Return for each file the values that its folders' names give, as in ``year=2024/part-0.parquet``."""
    names = [f"/{path.parent.relative_to(folder).as_posix()}/" for path in files]
    if not any("=" in name for name in names):
        return [{} for _ in files]
    dataset = _import_dataset(folder)
    from pyarrow import fs

    options = dataset.FileSystemFactoryOptions(str(folder.absolute()), dataset.HivePartitioning.discover())
    paths = [str(path.absolute()) for path in files]
    try:  # no file is opened, so the format does not matter
        factory = dataset.FileSystemDatasetFactory(fs.LocalFileSystem(), paths, dataset.ParquetFileFormat(), options)
        schema = factory.inspect(fragments=0)
        keys = [dataset.get_partition_keys(dataset.HivePartitioning(schema).parse(name)) for name in names]
    except ValueError as error:
        raise DataMalformed(f"the partitions of {folder} cannot be read: {error}") from None
    for name in schema.names:  # pyarrow infers only 32-bit integers and text
        if all(isinstance(values.get(name), str) and NUMBER.match(values[name]) for values in keys):
            keys = [{**values, name: float(values[name])} for values in keys]
    return [{name: values.get(name) for name in schema.names} for values in keys]


def last_written_column(path: Path) -> str | None:
    """Return the last column of the pandas frame that a Parquet file was written from, partition keys included."""
    if path.suffix.lower() != ".parquet":
        return None
    stored = _import_dataset(path).dataset(path).schema.pandas_metadata or {}
    names = [
        column["field_name"]
        for column in stored.get("columns", ())
        if column["field_name"] not in stored["index_columns"]
    ]
    return names[-1] if names else None


def _data_names(schema: Any, wanted: Collection[str]) -> list[str]:
    index = (schema.pandas_metadata or {}).get("index_columns", ())
    return [name for name in schema.names if name not in index or name in wanted]


def table_columns(table: Any, wanted: Collection[str] = ()) -> dict[str, Array]:
    """Convert a table or a record batch. The members of a struct become columns called ``struct.member``."""
    import pyarrow as pa

    columns: dict[str, Array] = {}
    modes: tuple[str, ...] = PLAIN_MODES
    pending = deque((name, table[name]) for name in _data_names(table.schema, wanted))
    while pending:
        name, column = pending.popleft()
        if not pa.types.is_struct(column.type):
            columns[name] = to_array(name, column)
        elif set(column.type.names) == {"bytes", "path"}:  # the Image feature of `datasets`
            loads = (partial(_load_image, column, row) for row in range(len(column)))
            columns[name] = np.array([Source(f"{name}[{row}]", load, modes) for row, load in enumerate(loads)], object)
            modes = (*PLAIN_MODES, "P")  # a further image is a mask, whose palette indices are classes
        else:
            members = zip((f"{name}.{member}" for member in column.type.names), column.flatten(), strict=True)
            pending.extendleft(reversed(list(members)))
    return columns


def _load_image(column: Any, row: int) -> bytes | Path:
    cell = column[row].as_py() or {}
    if not cell.get("bytes") and not cell.get("path"):
        raise ValueError("the cell is empty")
    return bytes(cell["bytes"]) if cell["bytes"] else Path(cell["path"])


def to_array(name: str, column: Any) -> Array:
    """Convert one column. Lists of numbers become further dimensions, or an array each if their lengths differ.

    A list of strings counts as text.
    """
    import pyarrow as pa

    kind = column.type
    if isinstance(column, pa.Array):
        column = pa.chunked_array([column])
    if isinstance(kind, pa.FixedShapeTensorType) and len(column) and not column.null_count:
        return np.concatenate([chunk.to_numpy_ndarray() for chunk in column.chunks if len(chunk)])
    if isinstance(kind, pa.BaseExtensionType):
        if kind.extension_name == "pandas.period":
            raise DataMalformed(f"{name} holds time periods: convert them to numbers, such as the month")
        return to_array(name, pa.chunked_array([chunk.storage for chunk in column.chunks], kind.storage_type))
    if pa.types.is_dictionary(kind):
        values = pa.large_string() if pa.types.is_string_view(kind.value_type) else kind.value_type
        return to_array(name, column.cast(pa.dictionary(kind.index_type, values)).cast(values))
    if pa.types.is_decimal(kind):  # by way of text, since Arrow's direct cast does not round to the nearest float
        return np.asarray(column.cast(pa.string()).cast(pa.float64()))
    if _is_list(kind):
        return _stack_lists(name, column)
    return np.asarray(column)


def _is_list(kind: Any) -> bool:
    import pyarrow as pa

    return isinstance(kind, pa.ListType | pa.LargeListType | pa.FixedSizeListType) and not pa.types.is_map(kind)


def _stack_lists(name: str, column: Any) -> Array:
    import pyarrow as pa
    from pyarrow import compute

    inner = column.type
    while _is_list(inner):
        inner = inner.value_type
    if pa.types.is_string(inner) or pa.types.is_large_string(inner):
        return np.array([None if cell is None else str(cell) for cell in column.to_pylist()], object)
    if column.null_count == len(column):
        return np.full(len(column), None)
    shape = [len(column)]

    def place(index: int) -> str:
        return f"{name}{[int(coordinate) for coordinate in np.unravel_index(index, shape)]}"

    while True:
        if column.null_count:
            empty = place(int(np.asarray(column.is_null()).argmax()))
            raise DataMalformed(f"{empty} is empty: fill in missing values, or drop those rows")
        if not _is_list(column.type) or not len(column):
            return to_array(name, column).reshape(shape)
        lengths = np.asarray(compute.list_value_length(column))
        if other := int((lengths != lengths[0]).argmax()):
            if len(shape) == 1:
                cells = (to_array(place(row), cell.values) for row, cell in enumerate(column))
                return np.fromiter(cells, object, len(column))
            raise DataMalformed(
                f"{place(0)} has length {lengths[0]} and {place(other)} has {lengths[other]}: pad all rows to one "
                "length"
            )
        shape.append(int(lengths[0]))
        column = compute.list_flatten(column)
