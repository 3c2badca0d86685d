"""Arranging an evaluation's columns, fields and classes by name, as the model's training had them."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from solvent.ml.capture.evaluation.rows import Rows
from solvent.ml.samples.tables import UNNAMED
from solvent.ml.training.datasets.data import ColumnNames, DataMalformed, Dataset


def arrange_like(rows: Rows) -> Rows:
    """Return the rows in the order of their training.

    :raises DataMalformed: if they lack one of its columns, or have a class that it lacks.
    """
    training = rows.training
    data = rows.data
    if training is not None:
        data = _order_fields(_number_classes(_order_features(data, training), training), training)
    if len(data.columns.features) > 1 and (training is None or not _has_names(training, data.columns)):
        data = replace(data, note=f"{data.note}; the features are taken in their order: {_list(data.columns.features)}")
    return replace(rows, data=data)


def describe_renamed(rows: Rows) -> str:
    """Return a warning if `arrange_like` takes features by position although their names are not the training's."""
    if rows.training is None or not _seems_renamed(rows.data.columns, rows.training):
        return ""
    return (
        f"the features {_list(rows.data.columns.features)} are taken by position for the training's "
        f"{_list(rows.training.features)}, so the score may be wrong: give the columns the training's names"
    )


def _seems_renamed(own: ColumnNames, training: ColumnNames) -> bool:
    """Return whether some features have new names, and none of the training's columns is in another place."""
    if len(own.features) != len(training.features) or not _has_names(training, own):
        return False
    pairs = zip(own.features, training.features, strict=True)
    changed = {name.casefold() for name, trained in pairs if name.casefold() != trained.casefold()}
    known = {name.casefold() for name in (*training.features, training.target)}
    is_reordered = set(own.features) == set(training.features)
    return not is_reordered and changed.isdisjoint(known) and own.target not in training.features


def _has_names(*tables: ColumnNames) -> bool:
    return not any(all(map(UNNAMED.fullmatch, table.features)) for table in tables)


def _order_features(data: Dataset, training: ColumnNames) -> Dataset:
    own = data.columns.features
    if own == training.features or not _has_names(training, data.columns) or _seems_renamed(data.columns, training):
        return data
    places = {name: place for place, name in enumerate(own)}
    lacking = next((name for name in training.features if name not in places), None)
    if lacking is not None:
        raise DataMalformed(
            f"the data lacks the training's numeric column {lacking!r}; it has the features {_list(own)}, and the "
            f"target {data.columns.target!r}. Give it the columns of the training: {_list(training.features)}"
        )
    features = np.ascontiguousarray(data.fields["features"][:, [places[name] for name in training.features]])
    note = f"{data.note}; the features are those of the training, in its order: {_list(training.features)}"
    return replace(data, fields=data.fields | {"features": features}, note=note)


def _number_classes(data: Dataset, training: ColumnNames) -> Dataset:
    own = data.columns.classes
    if not own or not training.classes:
        return data
    if own == training.classes:
        return replace(data, named_classes=0) if data.named_classes else data
    name, labels = next(reversed(data.fields.items()))
    numbers = {label: number for number, label in enumerate(training.classes)}
    renumbered = np.array([numbers.get(label, -1) for label in own], np.int32)[labels]
    if (renumbered < 0).any():
        unknown = own[labels[renumbered.argmin()]]
        raise DataMalformed(f"the data has the class {unknown!r}, but the training had {_list(training.classes)}")
    note = f"the classes have the numbers of the training, from 0: {_list(training.classes)}"
    return replace(data, fields=data.fields | {name: renumbered}, note=note, named_classes=0)


def _order_fields(data: Dataset, training: ColumnNames) -> Dataset:
    """Fields that ``forward`` does not name reach it by position."""
    if tuple(data.fields) == training.fields or data.fields.keys() != set(training.fields):
        return data
    return replace(data, fields={name: data.fields[name] for name in training.fields})


def _list(names: tuple[str, ...]) -> str:
    return ", ".join(names[:10]) + (", ..." if len(names) > 10 else "")
