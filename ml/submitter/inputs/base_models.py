"""Base models by reference: a task names the hub's own safetensors files, instead of uploading their tensors.

A model does not record the commit that it was loaded from. So its tensors are looked up in the snapshots of its
repository in the hub's local cache, and the task names the snapshot that has most of them. The others are uploaded.
"""

from __future__ import annotations

import time
from functools import lru_cache
from http import HTTPStatus
from typing import TYPE_CHECKING, NamedTuple

from solvent.client import Client
from solvent.connection.blobs import limit_downloads
from solvent.downloads.url_policy import Reach
from solvent.errors import FetchFailed, UrlRefused
from solvent.formats.four_bit import find_codes
from solvent.ml import training
from solvent.ml.progress import stage
from solvent.ml.submitter.matching.market import Needs, find_supporting
from solvent.ml.submitter.tasks.task_files import Hosting
from solvent.ml.training.weights.hub_cache import CachedCommit, list_snapshots, search_snapshot
from solvent.runtime.pallets import system, tasks, workers
from solvent.runtime.pallets.tasks import TaskSpec

if TYPE_CHECKING:
    from solvent.ml.training.bundle import Bundle
    from solvent.ml.training.tensors import Tensors

PROBE_SECONDS = 20.0
"""The timeout of the request that tests a URL."""
PROBE_LASTS = 60
"""The seconds for which that request's answer is reused."""


class Reference(NamedTuple):
    """The URL that a task names, empty if all is uploaded, and a sentence on that for the user."""

    url: str = ""
    note: str = ""


def choose_reference(
    client: Client, bundle: Bundle, spec: TaskSpec, needs: Needs, hosting: Hosting, is_private: bool
) -> Reference:
    """Decide whether a task refers to its base model or uploads it. ``needs`` are those of the task with an upload."""
    repository = bundle.repository
    is_hosted = hosting.folder or hosting.start_urls
    if repository is None or is_hosted:
        return Reference()
    has_start_state = spec.base or bundle.start_layout
    if not has_start_state or not bundle.has_weights:
        return Reference()

    def uploaded(reason: str) -> Reference:
        subject = f"The base model {repository}" if repository else "The base model"
        return Reference(note=f"{subject} is uploaded: {reason}.")

    if not repository:
        return uploaded("it was loaded from a local folder")
    if is_private:
        return uploaded("a private task names no URLs, and encrypts all its weights")
    obstacle = _find_obstacle(client, spec, needs)
    if obstacle:
        return uploaded(obstacle)
    snapshots = list_snapshots(repository)
    if not snapshots:
        return uploaded("the hub's local cache (HF_HUB_CACHE) has no safetensors files of it")
    from huggingface_hub import constants  # it is installed, since there are snapshots

    if constants.HF_HUB_OFFLINE:  # tested before the hub's files are hashed
        return uploaded("HF_HUB_OFFLINE is set")

    if _is_smaller_in_four_bits(bundle, snapshots):
        return uploaded("in 4 bits it is smaller than the hub's files")

    if spec.base:  # the start state may not exist yet, so it cannot be compared with the hub's files
        snapshot = snapshots[0]
        share = "its unchanged tensors"
    else:
        state = bundle.start
        roots = bundle.start_roots
        best = find_best(repository, state, roots)
        if best is None:
            return uploaded("the hub's files have none of its tensors, or are far larger than it")
        snapshot, hosted_roots = best
        sizes = {roots[name]: array.nbytes for name, array in state.items()}
        hosted_size = sum(sizes[root] for root in hosted_roots)
        share = f"{hosted_size / 1e6:,.1f} of {sum(sizes.values()) / 1e6:,.1f} MB"

    period = int(time.monotonic()) // PROBE_LASTS
    obstacle = _probe(snapshot.url, hosting.reach, period)
    if obstacle:
        return uploaded(obstacle)
    fetchers = "workers and holders" if client.read(system.PARAMETERS).blobs.receipts else "workers"
    note = f"The base model is {repository} at commit {snapshot.commit[:12]}: {fetchers} fetch {share} from the hub."
    return Reference(snapshot.url, f"{note} Only the rest is uploaded.")


def _is_smaller_in_four_bits(bundle: Bundle, snapshots: list[CachedCommit]) -> bool:
    """Return whether a base was quantized as it was loaded. Workers would download it all, for its embeddings alone."""
    state = bundle.programs.first.state
    if not find_codes(name for name, _, _ in state):
        return False
    smallest = min(sum(file.stat().st_size for file in snapshot.files) for snapshot in snapshots)
    return sum(kind.bytes for _, _, kind in state) < smallest


def _find_obstacle(client: Client, spec: TaskSpec, needs: Needs) -> str:
    """Explain why a reference would make the task wait; empty if it would not."""
    since = tasks.OPTIONS_SINCE
    roles = [(workers.SOLVER, 1, needs.solvers), (workers.VERIFIER, spec.verifiers, needs.verifiers)]
    for role, needed, available in roles:
        supporting = len(find_supporting(client, role, since))
        if supporting < needed <= available:  # with too few workers anyway, an upload would not help
            return f"a reference needs {role}s that support runtime version {since}, and too few do"
    return ""


@lru_cache(maxsize=16)
def _probe(url: str, reach: Reach, _period: int) -> str:
    """Explain why a worker could not fetch a URL; empty if it could. A new ``_period`` bypasses the cache."""
    from solvent.downloads.remote import HttpError  # slow to import

    try:
        _probe_despite_rate_limit(url, reach)
    except (FetchFailed, UrlRefused) as error:
        status = error.status if isinstance(error, HttpError) else None
        if status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
            return (
                f"it is gated or private, and workers have no token ({error}). The upload makes its weights public, "
                "unless the task is private"
            )
        if status == HTTPStatus.TOO_MANY_REQUESTS:
            return f"the hub limits the requests of this address, so try again later to save the upload ({error})"
        return f"workers could not fetch it from the hub ({error}); docs/design/availability.md has the remedies"
    return ""


def _probe_despite_rate_limit(url: str, reach: Reach) -> None:
    """Test a URL, and wait out a rate limit: that is far cheaper than an upload. Raises as `probe_url`."""
    from solvent.downloads.remote import HttpError, probe_url

    try:
        with limit_downloads(PROBE_SECONDS):
            probe_url(url, reach)
    except HttpError as error:
        if error.status != HTTPStatus.TOO_MANY_REQUESTS:
            raise
        with stage("waiting for the hub's rate limit"):
            probe_url(url, reach)


def find_best(repository: str, state: Tensors, roots: dict[str, bytes]) -> tuple[CachedCommit, frozenset[bytes]] | None:
    """Return the snapshot that has most bytes of a start state, and the ``roots`` that it has. None if none has any."""
    base_files = training.weights.base_files
    layout = training.tensors.layout_of(state)
    wanted = frozenset(base_files.TensorIdentity.of(name, *kind, roots[name]) for name, kind in layout.items())
    sizes = {roots[name]: array.nbytes for name, array in state.items()}
    size_limit = base_files.compute_size_limit(layout)

    candidates = []
    for snapshot in list_snapshots(repository):
        if sum(file.stat().st_size for file in snapshot.files) > size_limit:
            continue
        hosted_roots = search_snapshot(snapshot, wanted)
        if hosted_roots:
            candidates.append((snapshot, hosted_roots))

    def count_hosted_bytes(candidate: tuple[CachedCommit, frozenset[bytes]]) -> int:
        _, hosted_roots = candidate
        return sum(sizes[root] for root in hosted_roots)

    return max(candidates, key=count_hosted_bytes, default=None)
