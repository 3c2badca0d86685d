"""Tasks whose files lie behind a URL: compiled folders that are read from there, and data that need no upload."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from solvent.reach import PUBLIC_ONLY, Reach
from solvent.runtime.pallets.tasks import Location, TaskSpec
from solvent.runtime.vm.program import MAX_PROGRAM_BYTES

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle

MOST_RECORD_BYTES = 4 * MAX_PROGRAM_BYTES
"""Three programs, and figures."""


@dataclass(frozen=True)
class Hosting:
    """Where workers find what a submitter does not upload."""

    folder: str = ""
    """The URL of the compiled folder that the task was read from."""
    data_urls: tuple[str, ...] = ()
    """Where the task's ``data.safetensors`` lies."""
    start_urls: tuple[str, ...] = ()
    """Where the state lies that the task starts from: what `solvent task result --state` writes, or the compiled task's
    ``start.safetensors``."""
    reach: Reach = PUBLIC_ONLY
    """Which URLs this program follows to check that."""


UPLOADED = Hosting()


def fetch_bundle(url: str, folder: Path, reach: Reach) -> Bundle:
    """Read a compiled task from below a URL into a folder. Raises `ClientError` or `ArtifactError`."""
    from solvent.ml.training.bundle import DATA_FILE, RECORD_FILE, SCALARS_FILE, START_FILE, TEST_FILE, Bundle
    from solvent.ml.training.tensor_files import file_limit
    from solvent.remote import save_url

    def fetch(name: str, limit: int) -> None:
        save_url(file_url(url, name), folder / name, limit, reach)

    fetch(RECORD_FILE, MOST_RECORD_BYTES)
    record = Bundle.open(folder).record
    for name, samples in ((DATA_FILE, record.samples), (TEST_FILE, record.test_samples)):
        fetch(name, file_limit({one.name: (one.dtype, (samples, *one.shape)) for one in record.fields}))
    fetch(SCALARS_FILE, 4 * record.steps * len(record.scalar_names))
    bundle = Bundle.open(folder)
    if bundle.start_layout:
        fetch(START_FILE, file_limit(bundle.start_layout))
    return bundle


def file_url(url: str, name: str) -> str:
    """The URL of a file in a hosted folder."""
    return f"{url.rstrip('/')}/{name}"


def locate(hosting: Hosting, bundle: Bundle, spec: TaskSpec) -> tuple[Location, ...]:
    """Where workers find what is not uploaded. Each URL of the data is checked to give them, as workers will do; raises
    `FetchFailed`, which says what is wrong."""
    from solvent.ml.training.bundle import DATA_FILE, SCALARS_FILE, START_FILE
    from solvent.remote import save_blob

    files = [(spec.data_blob, DATA_FILE), (spec.scalars_blob, SCALARS_FILE)] if hosting.folder else []
    if hosting.folder and not spec.base and bundle.start_layout:
        files.append((spec.start, START_FILE))
    with TemporaryDirectory() as folder:
        for url in hosting.data_urls:
            size = bundle.data_file.stat().st_size
            save_blob((url,), spec.data_blob, Path(folder) / DATA_FILE, size, hosting.reach)
    return (
        *(Location(blob, file_url(hosting.folder, name)) for blob, name in files),
        *(Location(spec.data_blob, url) for url in hosting.data_urls),
        *(Location(spec.start, url) for url in hosting.start_urls),
    )
