"""A model hub on this machine, and its local cache as ``huggingface_hub`` lays it out."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest
from huggingface_hub import constants

from solvent.downloads.url_policy import Reach
from solvent.ml.submitter.inputs import base_models
from tests.support.web import Site, reply, serve_files, serving

REPOSITORY, COMMIT = "tests/tiny", "c0" * 20


@dataclass
class Hub:
    """A running hub. Mutable: with another ``status``, it refuses every request."""

    site: Site
    cache: Path
    files: dict[str, bytes]
    status: int = 200
    rate_limited: int = 0
    """The number of further requests that are answered with the hub's 429."""
    reset_seconds: int = 0
    """The wait that a 429 asks for."""

    @property
    def reach(self) -> Reach:
        return Reach(allowed=(self.site.url,))

    def publish(self, files: Mapping[str, bytes], commit: str = COMMIT) -> None:
        """Make a commit the main branch, as it is after a download."""
        cache_commit(self.cache, files, commit)
        self.files |= {f"/{REPOSITORY}/resolve/{commit}/{name}": data for name, data in files.items()}

    def url(self, name: str, commit: str = COMMIT) -> str:
        return f"{self.site.url}{REPOSITORY}/resolve/{commit}/{name}"

    def count(self, name: str) -> int:
        """Return how often a file was requested."""
        return sum(path.endswith(f"/{name}") for path, _ in self.site.seen)


def cache_commit(cache: Path, files: Mapping[str, bytes], commit: str = COMMIT) -> None:
    """Put a commit into the hub's local cache, as its main branch."""
    folder = cache / f"models--{REPOSITORY.replace('/', '--')}"
    for name, data in {
        "refs/main": commit.encode(),
        **{f"snapshots/{commit}/{x}": files[x] for x in files},
    }.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(data)


@contextmanager
def running_hub(cache: Path, patches: pytest.MonkeyPatch) -> Iterator[Hub]:
    """Run a hub, and set up ``huggingface_hub`` as HF_ENDPOINT and HF_HUB_CACHE would."""

    def answer(request: BaseHTTPRequestHandler) -> None:
        if hub.rate_limited:
            hub.rate_limited -= 1
            reply(request, b"", 429, RateLimit=f'"resolvers";r=0;t={hub.reset_seconds}')
        elif hub.status == 200:
            serve_files(hub.files)(request)
        else:
            reply(request, b"", hub.status)

    with serving(answer) as site:
        hub = Hub(site, cache, {})
        patches.setattr(constants, "ENDPOINT", site.url.rstrip("/"))
        patches.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", site.url + "{repo_id}/resolve/{revision}/{filename}")
        patches.setattr(constants, "HF_HUB_CACHE", str(cache))
        patches.setattr(constants, "HF_HUB_OFFLINE", False)
        patches.setattr(base_models, "PROBE_LASTS", 2**62)  # so that counts of requests do not depend on the clock
        base_models._probe.cache_clear()  # an earlier hub may have had this port
        yield hub
