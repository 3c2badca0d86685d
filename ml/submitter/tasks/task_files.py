"""A task's files: compiling them, downloading them from a URL, and keeping them on disk."""

from __future__ import annotations

import contextlib
import importlib.util
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any

from solvent.certificates.statement import CERTIFICATE_FILE
from solvent.downloads.url_policy import PUBLIC_ONLY, Reach
from solvent.errors import FetchFailed
from solvent.machine.atomic_files import write_atomically
from solvent.ml import training
from solvent.ml.backend.inputs.kept_bundles import (
    copy_bundle,
    tasks_folder,
)
from solvent.ml.backend.inputs.shared_samples import share_samples
from solvent.ml.capture.host.child_process import may_compare, run_capture
from solvent.ml.progress import stage
from solvent.ml.submitter.errors import AlreadyCompiled, CaptureFailed, InvalidRequest
from solvent.ml.torch_version import warn_if_torch_is_untested
from solvent.ml.training.local_tensors import REFERENCE_FILE, REFERENCE_LENGTH
from solvent.runtime.codec import encode
from solvent.runtime.pallets.tasks import Location, TaskSpec

if TYPE_CHECKING:
    from solvent.ml.capture.config import TrainingConfig
    from solvent.ml.training.bundle import Bundle

    Source = Path | str | Bundle
    """A task file, a compiled folder or the URL of one, a local certified folder, or a bundle made of any."""

DELIVERED_FILE = "delivered.txt"
"""The file in a task's folder that `remember_delivered` writes."""
ROOT = Path(__file__).parents[4]
"""The folder that holds `solvent`: the checkout, or site-packages."""


@dataclass(frozen=True)
class Hosting:
    """URLs from which workers fetch a task's files, instead of the submitter uploading them."""

    folder: str = ""
    """The URL of the compiled folder that the task was read from."""
    data_urls: tuple[str, ...] = ()
    """URLs of the task's ``data.safetensors``."""
    start_urls: tuple[str, ...] = ()
    """URLs of the start state: what `solvent task result --state` writes, or a compiled ``start.safetensors``."""
    reach: Reach = PUBLIC_ONLY
    """Which URLs this process may fetch to check them."""


UPLOADED = Hosting()


def fetch_bundle(url: str, folder: Path, reach: Reach) -> Bundle:
    """Read a compiled task from below a URL into a folder. Raises `ClientError` or `ArtifactError`."""
    from solvent.downloads.remote import save_url
    from solvent.ml.training.saved_models.companions import MAX_COMPANION_BYTES

    files = training.bundle
    file_limit = training.tensor_files.file_limit

    def fetch(name: str, limit: int) -> None:
        with stage(f"downloading {name}"):
            save_url(file_url(url, name), folder / name, limit, reach)

    # The record comes first, because it bounds the size of the other files.
    fetch(files.RECORD_FILE, files.MAX_RECORD_BYTES)
    record = open_compiled(folder).record
    for name, samples in ((files.DATA_FILE, record.samples), (files.TEST_FILE, record.test_samples)):
        layout = training.tensors.samples_layout(record.fields, samples)
        fetch(name, file_limit(layout))
    fetch(files.SCALARS_FILE, 4 * record.steps * len(record.scalar_names))  # float32
    with contextlib.suppress(FetchFailed):  # its task file may have set none
        fetch(files.SEED_FILE, files.SEED_BYTES)
    bundle = open_compiled(folder)
    if bundle.start_layout:
        fetch(files.START_FILE, file_limit(bundle.start_layout))
    if not bundle.is_whole:
        with contextlib.suppress(FetchFailed):  # a stored folder may lack it, and training does not need it
            fetch(REFERENCE_FILE, REFERENCE_LENGTH)
    for path in bundle.model_format.companions:
        with contextlib.suppress(FetchFailed):  # training does not need them; the result's folder says what it lacks
            fetch(f"{files.COMPANIONS}/{path}", MAX_COMPANION_BYTES)
    return bundle


def file_url(url: str, name: str) -> str:
    """Return the URL of a file in a hosted folder."""
    return f"{url.rstrip('/')}/{name}"


def locate(hosting: Hosting, bundle: Bundle, spec: TaskSpec) -> tuple[Location, ...]:
    """Return the locations of hosted files, after checking the data's URLs as workers will. Raises `FetchFailed`."""
    files = training.bundle
    for url in hosting.data_urls:
        from solvent.downloads.remote import save_blob  # slow to import

        size = bundle.data_file.stat().st_size
        with TemporaryDirectory() as folder:
            save_blob((url,), spec.data_blob, Path(folder) / files.DATA_FILE, size, hosting.reach)

    locations = []
    if hosting.folder:
        locations.append(Location(spec.data_blob, file_url(hosting.folder, files.DATA_FILE)))
        locations.append(Location(spec.scalars_blob, file_url(hosting.folder, files.SCALARS_FILE)))
        if not spec.base and bundle.start_layout and bundle.is_start_as_stored:
            locations.append(Location(spec.start, file_url(hosting.folder, files.START_FILE)))
    locations += [Location(spec.data_blob, url) for url in hosting.data_urls]
    locations += [Location(spec.start, url) for url in hosting.start_urls]
    return tuple(locations)


def capture(  # noqa: PLR0913 - one for each option of the subprocess
    file: Path,
    folder: Path,
    steps: int | None = None,
    batch_size: int | None = None,
    archive: Mapping[str, Any] | None = None,
    shards: int = 1,
    figures: Sequence[str] = (),
    as_script: bool = False,
    for_verification: bool = False,
    caches_weights: bool = False,
    threads: int | None = None,
) -> Bundle:
    """Compile a task file or an archive into ``folder``, in a subprocess.

    :param archive: the `Settings` of an archive.
    :param shards: the number of shards that share the batches.
    :param figures: overrides of the file's hyperparameters, such as ``lr=0.001``.
    :param as_script: keep random initial weights where `solvent.train` keeps them, and let casts round.
    :param for_verification: accept a trainer that may stop early or pick its best checkpoint.
    :param caches_weights: write large weights into this machine's cache of weights, and only list them in the folder.
    :param threads: PyTorch's thread count while the file runs; by default 1.
    :raises CaptureFailed: with the compiler's reason.
    """
    for library in ("torch", "numpy"):
        if importlib.util.find_spec(library) is None:
            raise ModuleNotFoundError(f"no {library}", name=library)
    warn_if_torch_is_untested()  # here, because the child's output is shown only when it fails

    arguments = [str(folder)]
    if steps:
        arguments += ["--steps", str(steps)]
    if batch_size:
        arguments += ["--batch-size", str(batch_size)]
    if threads:
        arguments += ["--threads", str(threads)]
    if shards > 1:
        arguments += ["--shards", str(shards)]
    for override in figures:
        arguments += ["--set", override]
    if as_script:
        arguments.append("--as-script")
    if for_verification:
        arguments.append("--for-verification")
    if caches_weights:
        arguments.append("--cache-weights")
    archive_settings = _drop_unset(archive)
    if archive_settings:
        arguments += ["--archive", json.dumps(archive_settings)]

    failure = run_capture(file, arguments)
    if failure is not None:
        raise CaptureFailed(failure)
    return open_compiled(folder)


def _drop_unset(settings: Mapping[str, Any] | None) -> dict[str, Any]:
    return {name: value for name, value in (settings or {}).items() if value is not None}


def is_url(source: Source) -> bool:
    """Return whether a task's source is a URL."""
    return isinstance(source, str) and "://" in source


def _find_uncompiled(source: Source) -> Path | None:
    """Return the path of a task file or an archive; None for a compiled task."""
    if isinstance(source, str | Path) and not is_url(source) and not Path(source).is_dir():
        return Path(source)
    return None


def open_task(
    source: Source,
    folder: Path,
    steps: int | None = None,
    batch_size: int | None = None,
    archive: Mapping[str, Any] | None = None,
    reach: Reach = PUBLIC_ONLY,
) -> Bundle:
    """Open a compiled task, or compile, unpack or download it into ``folder``. Raises `SolventError`."""
    if file := _find_uncompiled(source):
        return capture(file, folder, steps, batch_size, archive)
    if steps or batch_size or _drop_unset(archive):
        raise AlreadyCompiled("a compiled program is fixed; give its task file to change anything but `seed`")
    if not isinstance(source, str | Path):
        return source
    if is_url(source):
        return fetch_bundle(str(source), folder, reach)
    if Path(source, CERTIFICATE_FILE).is_file() and not Path(source, training.bundle.RECORD_FILE).exists():
        from solvent.ml.submitter.tasks.local_folders import unpack_folder  # it needs NumPy

        return unpack_folder(Path(source), folder)
    return open_compiled(Path(source))


def compile_into(
    source: Source | TrainingConfig,
    reach: Reach,
    steps: int | None,
    batch_size: int | None,
    folder: Path,
    shards: int,
    overrides: Sequence[str],
) -> Bundle:
    """Compile a source into a run's folder, with shards and overrides. Raises `InvalidRequest`, or as `open_task`."""
    if not isinstance(source, str | Path | training.bundle.Bundle):
        from solvent.ml.capture.compiler import compile_task

        if overrides:
            raise InvalidRequest(
                f"{overrides[0]} overrides a setting of a task file: give a file, not a TrainingConfig"
            )
        return compile_task(source, folder, shards=shards, caches_weights=True, may_compare=may_compare)
    if file := _find_uncompiled(source):
        return capture(file, folder, steps, batch_size, shards=shards, figures=overrides, caches_weights=True)
    if shards > 1 or overrides:
        raise AlreadyCompiled("a compiled program has fixed batches and settings: give its task file instead")
    bundle = open_task(source, folder, steps, batch_size, reach=reach)
    if bundle.folder != folder:
        # The source may be an earlier task's folder, whose note and fingerprint do not describe this run.
        copy_bundle(bundle, folder, ignored=("note.json", "fingerprint.json"))
        write_atomically(folder / training.bundle.RECORD_FILE, encode(bundle.record))
    return _with_all_samples(training.bundle.Bundle.open(folder))


def _with_all_samples(bundle: Bundle) -> Bundle:
    """Write out the rows that a recording has stored only once. Workers read a plain file."""
    from solvent.ml.training.datasets.repeated_rows import RepeatedRows, write_all_samples  # it needs NumPy

    samples = bundle.map_samples() if bundle.data_file.exists() else {}
    if not any(isinstance(column, RepeatedRows) for column in samples.values()):
        return bundle
    write_all_samples(bundle.data_file, samples)
    return training.bundle.Bundle.open(bundle.folder)


def settle_folder(compiled: Bundle, chosen: Bundle) -> None:
    """Share the samples and large weights in a run's ``compiled`` folder, and store the ``chosen`` programs."""
    files = training.bundle
    share_samples(compiled.folder)
    if compiled.start_layout and compiled.is_start_as_stored:
        training.weights.weight_cache.share_tensors(compiled.folder / files.START_FILE, compiled.start_roots)
    if chosen.record != compiled.record:
        write_atomically(compiled.folder / files.RECORD_FILE, encode(chosen.record))


def open_compiled(folder: Path, *_: object) -> Bundle:
    """Open a compiled task. Other arguments are ignored, so that it can stand in for `compile_into`."""
    return training.bundle.Bundle.open(folder)


def remember_delivered(task_id: bytes) -> None:
    """Store that the user has got a task's outcome, although no call of `solvent.train` has loaded its model."""
    with contextlib.suppress(OSError):  # a task from another machine has no folder
        (tasks_folder() / task_id.hex() / DELIVERED_FILE).touch()
