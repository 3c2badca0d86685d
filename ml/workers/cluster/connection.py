"""The connection to a Dask scheduler. Mistakes are found before a `Client` is built: one whose start fails leaves its
thread running, and can block the process for a minute when it is collected."""

from __future__ import annotations

import asyncio
from typing import Any

from distributed import Client, Security, comm
from distributed.core import send_recv

from solvent.ml.workers.cluster.machine import require_release
from solvent.runtime.errors import SolventError

GREETING_SECONDS = 10.0
CONNECT_SECONDS = 30.0
TLS_GUIDE = "docs/guides/worker-clusters.md#securing-a-cluster"


class ClusterFailed(SolventError):
    """The cluster cannot be used, or cannot do a computation."""


def read_settings(address: str) -> dict[str, Any]:
    """Return Dask's arguments for a connection. Raises `ClusterFailed` if no scheduler could accept it."""
    try:
        host, port = comm.get_address_host_port(address)
    except (ValueError, NotImplementedError, ImportError):
        host = ""
        port = 0
    if not host or not 0 < port < 2**16:
        raise ClusterFailed(f"{address!r} is not a Dask scheduler's address, such as tls://10.0.0.1:8786")
    try:
        settings = dict(Security().get_connection_args("client"))
    except (OSError, ValueError) as error:
        raise ClusterFailed(f"the TLS files in Dask's settings cannot be loaded ({error}); see {TLS_GUIDE}") from None
    is_encrypted = comm.parse_address(address)[0] in ("tls", "wss")
    if is_encrypted and settings["ssl_context"] is None:
        names = "DASK_DISTRIBUTED__COMM__TLS__CA_FILE, ...__CLIENT__CERT and ...__CLIENT__KEY"
        raise ClusterFailed(f"{address} needs a certificate in {names}; see {TLS_GUIDE}")
    if not is_encrypted and settings["require_encryption"]:
        raise ClusterFailed(f"Dask's settings require encryption, but {address} does not start with tls://")
    return settings


def connect(address: str, release: str) -> Any:
    """Return a client of a scheduler that has this release of Solvent. Raises `ClusterFailed` and Dask's errors."""
    try:
        kind = asyncio.run(asyncio.wait_for(_greet(address), GREETING_SECONDS))
    except TimeoutError:
        raise ClusterFailed(f"no scheduler answered within {GREETING_SECONDS:.0f} s") from None
    if kind in ("Worker", "Nanny"):
        raise ClusterFailed("that is the address of a Dask worker")
    client = Client(address, timeout=CONNECT_SECONDS, set_as_default=False, direct_to_workers=False)
    try:
        client.run_on_scheduler(require_release, release)  # it unpickles every task
    except Exception as error:
        client.close()
        raise ClusterFailed(describe(error)) from None
    return client


def describe(error: object) -> str:
    """Describe an error of Dask, or one that it has passed on from another process."""
    if isinstance(error, ImportError):
        return f"{error}; install Solvent there with the extra `cluster`"
    if isinstance(error, str | SolventError):
        return str(error)
    return f"{type(error).__name__}: {error}"


async def _greet(address: str) -> str:
    """Return the kind of Dask process that listens at an address."""
    link = await comm.connect(address, CONNECT_SECONDS, **read_settings(address))
    try:
        return str((await send_recv(link, op="identity"))["type"])
    finally:
        link.abort()
