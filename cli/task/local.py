"""What the commands that compile or train on this machine share: their options, and opening a task's file."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click import option

from solvent.cli.options import Devices, combine
from solvent.cli.task import options as shared
from solvent.cli.task.options import BATCH_SIZE, STEPS
from solvent.ml.submitter.tasks.task_files import open_task

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle


LOSSES = ("cross-entropy", "mse", "l1", "huber", "binary-cross-entropy")
capture_options = combine(
    STEPS,
    BATCH_SIZE,
    option("--loss", type=click.Choice(LOSSES), help="Loss function, for a model archive."),
    option("--optimizer", type=click.Choice(("sgd", "adam", "adamw")), help="Optimizer, for a model archive."),
    option("--learning-rate", type=click.FloatRange(0, min_open=True), help="Learning rate, for a model archive."),
    option("--momentum", type=click.FloatRange(0), help="SGD momentum, for a model archive."),
    option("--weight-decay", type=click.FloatRange(0), help="Weight decay, for a model archive."),
    option("--data", help='Data for a model archive: "mnist", or the path of a table, an .npz file or a folder.'),
    option(
        "--reinitialize",
        is_flag=True,
        default=None,
        help="Draw a model archive's trainable weights from the seed, as for a task file.",
    ),
)
device_options = combine(
    option(
        "--device", type=Devices(), metavar="cpu|cuda|cuda:N", default="cpu", show_default=True, help="Where to train."
    ),
    shared.threads_option(help="CPU threads."),
)


@contextmanager
def opened(program: Path | str, **options: Any) -> Iterator[Bundle]:
    """Compile or open a task in a temporary folder. The ``options`` are those of `open_task`."""
    with tempfile.TemporaryDirectory() as folder:
        yield open_task(program, Path(folder), **options)
