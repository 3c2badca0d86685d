"""A function of 0.4.0's checks that Solvent no longer uses."""

from pathlib import Path

from solvent.certificates.records import Certified
from solvent.ml.certificates.shards import rebuild_bundles
from solvent.ml.submitter.errors import CaptureFailed
from solvent.ml.submitter.tasks.task_files import open_task
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.precision.half_programs import Formats


def rebuild_shards(certified: Certified, file: Path, scratch: Path, halves: Formats) -> dict[bytes, Bundle]:
    """Compile a task file in ``scratch``, and return what `rebuild_bundles` makes of it.

    A file that draws a one-element weight at random gives none, since only `open_source` can confirm the drawn value.
    """
    try:
        bundle = open_task(file, scratch).with_halves(halves)
    except CaptureFailed:
        return {}
    return rebuild_bundles(certified, file, bundle)
