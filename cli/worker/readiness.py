"""The checks of ``solvent worker check``: key, balance, risk, market, node, clock, disk, memory and kernels."""

from __future__ import annotations

import os
import shutil
import time
import warnings
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from solvent.cli.checks import Check, find_disk, refused
from solvent.cli.output import format_amount, show_amount
from solvent.cli.paths import default_keystore
from solvent.cli.suri import is_address, read_secret
from solvent.cli.worker.cluster import check_cluster
from solvent.cli.worker_risk import assess_risk
from solvent.client import Client, ClientError, NodeUnreachable
from solvent.errors import BadArgument, InsufficientBalance, ProxyFailed
from solvent.extrinsics.balance_checks import require_balance
from solvent.extrinsics.default_bonds import DEFAULT_BONDS, choose_default_bond
from solvent.keys import ProxySeed, account_of
from solvent.machine.resources import available_memory
from solvent.machine.sizes import measure_size
from solvent.ml.workers.service.supported_runtimes import describe_unsupported_runtime
from solvent.node.keystore import PASSWORD_VARIABLE, Keystore
from solvent.proxies import find_proxy, find_worker_key, list_proxies
from solvent.runtime.crypto import from_ss58, public_key, to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets import caps, system, timestamp, workers
from solvent.runtime.releases.versions import advise, describe_version, draft_version, is_released

GIB = 2**30
LATEST_TASKS = 20
"""The number of recent tasks whose price limits are compared with ``--price``."""
MIN_DISK_BYTES = GIB
"""A task's data and checkpoints are seldom less."""
MIN_MEMORY_BYTES = GIB
"""What a worker needs for itself and a small task."""
OLDEST_SECONDS = 60.0
"""A best block older than this suggests a wrong clock or a stalled network."""


def check_worker(role: str, options: dict[str, Any], folder: Path) -> Iterator[Check]:
    """Check everything that a worker with these options needs: its machine, its balance and the market."""
    account: bytes | None = None
    secret_key = b""
    try:
        account, secret_key = _open_key(options["suri"], options["password_file"])
        yield Check("key", f"{to_ss58(account)} can be opened")
    except SolventError as error:
        yield refused("key", error, "specify another with --from")
    gas_per_second = 0.0
    with Client(options["url"], patience=0.0) as client:
        try:
            yield from _check_chain(client)
            network = client.read(system.PARAMETERS)
            gas_per_second = network.market.gas_per_block * 1000 * 1000 / network.block.slot_milliseconds
            if role in workers.ROLES and options["bond"] is None:
                options = options | {"bond": _choose_bond(client, role, account, isinstance(secret_key, ProxySeed))}
            if account is not None:
                yield from _check_proxy(client, secret_key)
                yield _check_money(client, role, account, options.get("bond", 0), isinstance(secret_key, ProxySeed))
                yield from _note_risk(client, role, account, secret_key, options)
            if role in workers.ROLES:
                yield from _check_place(client, role, account, options)
                yield from _check_price(client, options["price"])
        except ProxyFailed as error:
            finding, _, advice = str(error).rpartition("; ")
            yield Check("node", finding, advice)
        except NodeUnreachable:
            yield Check(
                "node", f"no node answers at {client.url}", "start one (`solvent node`), or specify one with --url"
            )
    yield _check_disk(folder, options["max_disk"])
    yield _check_memory(options["max_memory"])
    if options.get("cluster"):
        yield from check_cluster(options, f"{role}/check")
    else:
        for device in options["device"].split(","):
            yield from _check_computing(device, options["threads"], gas_per_second)


def _open_key(suri: str | None, password_file: Path | None) -> tuple[bytes, bytes]:
    """Return the key's account and secret key. An address is resolved without its password, to avoid a prompt."""
    if suri is None:
        raise InsufficientBalance(
            "no account was given: create one with `solvent key generate`, and pass it with --from"
        )
    if is_address(suri) and password_file is None and PASSWORD_VARIABLE not in os.environ:
        Keystore(default_keystore()).require(suri)
        return from_ss58(suri), b""
    secret_key = read_secret(suri, password_file)
    return account_of(secret_key), secret_key


def _check_proxy(client: Client, secret_key: bytes) -> Iterator[Check]:
    """Check that the chain knows a proxy key as a worker's."""
    try:
        proxy = find_proxy(client, secret_key)
    except BadArgument as error:
        yield refused("proxy", error)
        return
    if proxy is not None:
        summary = (
            f"a {proxy.kind} proxy that has spent {format_amount(proxy.lost)} of its cap of {format_amount(proxy.cap)}"
        )
        yield Check("proxy", summary) if proxy.kind == caps.WORKER else Check("proxy", summary, "use a worker proxy")


def _check_chain(client: Client) -> Iterator[Check]:
    """Check the node, its runtime version, and this machine's clock against the chain's."""
    slot = client.read(system.PARAMETERS).block.slot_milliseconds / 1000
    offset = client.call("explorer_statistics")["clockOffset"]
    if abs(offset) > slot:  # its latest block then says nothing about the time
        summary = f"the node's clock is {abs(offset):.0f} seconds {'ahead of' if offset > 0 else 'behind'} its peers'"
        yield Check("clock", summary, "synchronize it with NTP, or use another node with --url")
        return
    if client.call("system_health")["isSyncing"]:
        yield Check(
            "node",
            f"{client.url} is still syncing",
            "wait; `solvent rpc call system_syncState` shows the progress",
        )
        return
    version = client.read(system.RUNTIME_VERSION)
    if not is_released(version) and version != draft_version():
        yield Check("node", f"its chain runs runtime {describe_version(version)}", advise(version))
    elif unsupported := describe_unsupported_runtime(client):
        finding, _, advice = unsupported.partition("; ")
        yield Check("node", finding, advice)
    else:
        yield Check("node", f"{client.url} answers, and this release supports its runtime version")
    latest = client.read(timestamp.NOW)
    age = time.time() - latest / 1000
    if not latest:
        yield Check("clock", "the chain has no block yet to compare it with", is_known=False)
    elif age < -slot:
        yield Check(
            "clock", f"this machine's clock is {-age:.0f} seconds behind the chain's", "synchronize it with NTP"
        )
    elif age > max(OLDEST_SECONDS, 30 * slot):
        summary = f"the chain's latest block is {age:.0f} seconds old by this machine's clock"
        yield Check(
            "clock", summary, "synchronize the clock with NTP, or ask the network's operators why the chain has stalled"
        )
    else:
        yield Check("clock", "in sync with the chain")


def _choose_bond(client: Client, role: str, account: bytes | None, is_proxy: bool) -> int:
    """Return the bond of a worker that is started without ``--bond``."""
    if account is None:
        return DEFAULT_BONDS[role]
    return choose_default_bond(client, account, role, _read_cap(client, account) if is_proxy else None)


def _read_cap(client: Client, account: bytes) -> int | None:
    return next((one.cap for one in list_proxies(client, account) if one.kind == caps.WORKER), None)


def _check_money(client: Client, role: str, account: bytes, bond: int, is_proxy: bool) -> Check:
    """Check that the balance covers fees and the bond; for a whistleblower, the bond of a dispute."""
    network = client.read(system.PARAMETERS)
    if role not in workers.ROLES:
        bond, what = network.disputes.bond, "the bond of a dispute"
    else:
        what = "the bond"
        known = client.read(workers.WORKERS, (account, role))
        if not (known and known.bond) and bond < network.market.minimum_bond:
            least = show_amount(network.market.minimum_bond, "up")
            return Check("money", f"a bond of {format_amount(bond)} is too small", f"set --bond to {least} or more")
        cap = _read_cap(client, account)
        if not (known and known.bond) and is_proxy and cap is not None and bond > cap:
            summary = f"a bond of {format_amount(bond)} is above the proxy's cap of {format_amount(cap)}"
            return Check("money", summary, "lower --bond, or let the owner bond with `solvent proxy add --bond`")
        bond = max(bond - known.bond, 0) if known else bond
    try:
        require_balance(client, account, bond, what)
    except InsufficientBalance as error:
        return refused("money", error)
    return Check("money", f"the balance covers {what} and fees")


def _note_risk(
    client: Client, role: str, account: bytes, secret_key: bytes, options: dict[str, Any]
) -> Iterator[Check]:
    """State what the worker can lose, unless its key is a proxy that cannot work."""
    is_proxy = isinstance(secret_key, ProxySeed)
    if is_proxy and find_worker_key(client, account) != public_key(secret_key):
        return
    risk = assess_risk(client, account, is_proxy, role, options.get("bond", 0), options.get("max_stake"))
    yield Check("risk", risk.describe(), note=risk.document())


def _check_place(client: Client, role: str, account: bytes | None, options: dict[str, Any]) -> Iterator[Check]:
    """Check that the role has a free slot, and that the other role has a worker: a task needs both."""
    from solvent.ml.workers.registration import Offer, OfferNotPossible, require_registrable

    try:
        if account not in (client.read(workers.ROSTER, role) or ()):
            require_registrable(client, role, Offer(options["price"], options["bond"], options["capacity"]))
    except OfferNotPossible as error:
        yield refused("role", error)
    (other,) = set(workers.ROLES) - {role}
    if not set(client.read(workers.ROSTER, other) or ()) - {account}:
        summary = f"tasks also need a {other}, and there is none: run `solvent worker {other}` with another key"
        yield Check("market", summary, is_known=False)


def _check_price(client: Client, price: int) -> Iterator[Check]:
    """Compare the price with the limits of recent tasks, if the node keeps an index."""
    with suppress(ClientError):
        latest_tasks = client.call("tasks_list", None, None, LATEST_TASKS, None)["items"]
        limits = sorted((int(task["priceLimit"]) for task in latest_tasks), reverse=True)
        able = sum(limit >= price for limit in limits)
        if not limits:
            yield Check(
                "price",
                "no task has been submitted yet: on your own network, use `solvent task submit`",
                is_known=False,
            )
        elif able:
            yield Check("price", f"{able} of the latest {len(limits)} tasks pay at least {price:,} per gas")
        else:
            yield Check(
                "price",
                f"the latest {len(limits)} tasks pay at most {limits[0]:,} per gas",
                f"lower --price from {price:,} to {limits[0]}",
            )


def _check_disk(folder: Path, limit: int) -> Check:
    there = find_disk(folder)
    if not os.access(there, os.W_OK | os.X_OK):
        return Check("disk", f"{there} is not writable", "fix its permissions, or choose another with --work-dir")
    free = shutil.disk_usage(there).free + measure_size(folder)
    summary = f"{free / GIB:,.0f} GiB are free at {there}"
    if limit < MIN_DISK_BYTES:
        return Check("disk", f"{summary}, but few tasks fit into --max-disk {limit / 2**20:,.0f}MiB", is_known=False)
    if free >= limit:
        return Check("disk", summary)
    summary += f", and the worker may use {limit / GIB:,.0f} GiB"
    if free < 2 * MIN_DISK_BYTES:
        return Check("disk", summary, "free some space, or choose another disk with --work-dir")
    return Check("disk", f"{summary}: it takes only tasks that fit into the space that is free at startup")


def _check_memory(limit: int | None) -> Check:
    """Compare free memory with the limit, which defaults to three quarters of the total."""
    from solvent.ml.workers.resources.limits import default_memory

    free = available_memory()
    wanted = limit or default_memory()
    summary = f"{free / GIB:,.1f} GiB are free, and the worker may use {wanted / GIB:,.1f} GiB"
    least = f"--max-memory {max(free * 3 // 4 // 2**20, 1)}MiB"
    if limit is None and MIN_MEMORY_BYTES <= free < wanted:  # other programs always take some
        return Check("memory", f"{summary}; if other programs keep the rest, set {least}", is_known=False)
    return Check("memory", summary, "" if free >= wanted else f"set {least}, so that it declines tasks that do not fit")


def _check_computing(device: str, threads: int, gas_per_second: float) -> Iterator[Check]:
    """Check that the kernels are bit-exact, and fast enough for the deadlines."""
    from solvent.ml.exact.devices import SLOWER, open_backend
    from solvent.ml.exact.numpy.backend import NumpyBackend
    from solvent.ml.exact.speed import measure_speed

    name = "card" if device != "cpu" else "kernels"
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            backend = open_backend(device, threads)
        speed = measure_speed(backend)
    except SolventError as error:
        advice = "install what is missing, or leave out --device" if device != "cpu" else "reinstall Solvent"
        yield Check(name, str(error), advice)
        return
    if isinstance(backend, NumpyBackend):
        yield Check(
            name,
            f"there are no compiled kernels, and NumPy computes {SLOWER}",
            "install a C compiler, then reinstall Solvent",
        )
    else:
        yield Check(name, f"{backend.name} is bit-exact")
    summary = f"{speed / 1e9:,.1f} billion operations per second"
    if gas_per_second and speed < gas_per_second:
        needed = f"{summary}, and deadlines assume {gas_per_second / 1e9:,.1f}"
        yield Check(
            "speed", needed, "raise --threads, stop other programs, or use a faster machine: missed deadlines are fined"
        )
    elif gas_per_second:
        yield Check("speed", f"{summary}, {speed / gas_per_second:,.0f} times what deadlines assume")
    else:
        yield Check("speed", summary)
