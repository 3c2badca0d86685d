"""The checks of ``solvent node check``: keys, disk, data directory, ports, peers and clock."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from solvent.chain.consensus.slots import SlotClock
from solvent.cli.chains import has_database
from solvent.cli.checks import Check, find_disk, refused
from solvent.cli.node.joining import Joining
from solvent.cli.node.syncing import Syncing
from solvent.client import Client, ClientError
from solvent.machine.sizes import measure_size
from solvent.node.config import BLOB_CAPACITY, KEEPER_BLOB_CAPACITY, local_url
from solvent.node.network_probe import ProbeResult, probe_network
from solvent.node.networks import compute_genesis_hash, load_peers, read_bootnodes
from solvent.node.stall import FOREIGN_BOOTNODE_ADVICE, NO_RESERVED_NODES_ADVICE
from solvent.p2p.addresses import parse_address
from solvent.p2p.host import Contacts
from solvent.rpc.transport.server import PortUnavailable, bind_socket
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import build_genesis
from solvent.runtime.pallets import session, system

MIN_DISK_BYTES = 5 * 2**30
"""The least room for a node's chain and index, excluding blobs."""
BLOCK_BYTES = 800
"""What an empty block of four validators adds to the chain and index."""
PAST_STATE_BYTES = 10_000
"""What keeping the state before such a block adds."""
YEAR_SECONDS = 365 * 24 * 3600
WITHOUT_INBOUND = (
    "The node dials them instead, so it syncs and can validate. With another node that cannot be dialled, it exchanges "
    "tasks' data only through a reachable peer of both that relays, within its --relay-bandwidth. Without such a "
    "peer, solvers decline the task."
)


def check_node(joining: Joining, genesis: dict[str, Any], folder: Path) -> Iterator[Check]:
    """Check everything that a node with these options needs. Writes nothing, and does not disturb a running node."""
    state = build_genesis(genesis)
    hash_ = compute_genesis_hash(genesis)
    slots = SlotClock(system.parameters(state).block.slot_milliseconds)
    running = _find_running(local_url(joining.serving.rpc_interface, joining.serving.rpc_port), hash_)
    yield _check_keys(joining, folder, running)
    blobs = joining.serving.blob_cache if joining.serving.bucket else joining.blob_capacity
    # A new node also downloads the past. Without a start time in the genesis file, its length is unknown.
    past_seconds = 0.0 if has_database(folder) else max(time.time() - genesis.get("launched", time.time()), 0.0)
    blocks = int((past_seconds + YEAR_SECONDS) * 1000 / slots.slot_milliseconds)
    yield _check_disk(folder, blobs, _estimate_chain_bytes(blocks, joining.syncing))
    if running is None and has_database(folder):
        # Opening a database rewrites some of its files, and would lock out a node that starts meanwhile.
        found = f"{folder} has a database, whose chain is not checked; another network needs a new --base-path"
        yield Check("data", found, is_known=False)
    yield _check_rpc(joining, running)
    if joining.reserved_only and not joining.reserved_nodes:
        yield Check("peers", "this node would have none", NO_RESERVED_NODES_ADVICE)
        return
    listen = joining.listen
    public_port = parse_address(joining.public_addr[0]).port if joining.public_addr else 0
    bootnodes = (*map(str, read_bootnodes(genesis)), *joining.bootnodes)
    contacts = Contacts(
        bootnodes,
        known=load_peers(folder / "network"),
        reserved=joining.reserved_nodes,
        reserved_only=joining.reserved_only,
    )
    try:
        heard = probe_network(hash_.hex(), listen, contacts, slots, public_port)
    except SolventError as error:
        yield Check("port", str(error), "choose another with --listen-addr or --port")
        return
    if heard.is_taken and running is None:
        port = parse_address(listen).port
        yield Check("port", f"port {port} is in use by another program", "stop it, or choose another with --port")
    has_contacts = bool(bootnodes or joining.reserved_nodes)
    yield from judge(heard, public_port or parse_address(listen).port, has_contacts, bool(public_port))


def _find_running(url: str, genesis: bytes) -> Client | None:
    """Return a client for the local node of this chain, if one is running."""
    client = Client(url, timeout=5.0, patience=0.0)
    with suppress(ClientError):
        if client.block_hash(0) == genesis:
            return client
    client.close()
    return None


def _check_keys(joining: Joining, folder: Path, running: Client | None) -> Check:
    if not joining.validating.validator and not joining.validating.known:
        return Check("keys", "a full node needs none")
    try:
        keys = joining.validating.open_keys(folder)
    except SolventError as error:
        return refused("keys", error, "pass the password file with --password-file")
    signers = keys.signers if keys else []
    if not signers:
        advice = "run `solvent validator rotate-key --from ACCOUNT`"
        if running is None:
            advice = f"start the node, then {advice}"
        if has_database(folder):
            advice = f"if this node has validated before, restore its keystore from a backup; otherwise {advice}"
        return Check("keys", f"no session key in {folder / 'keystore'}", advice)
    names = ", ".join(to_ss58(signer.public) for signer in signers)
    if running is None:
        return Check("keys", f"{names} can be opened")
    office = {member.key for member in running.read(session.MEMBERS)}
    if office.isdisjoint(signer.public for signer in signers):
        return Check("keys", f"{names} is not in the active validator set", "see `solvent validator status ACCOUNT`")
    return Check("keys", f"{names} is in the active validator set")


def _estimate_chain_bytes(blocks: int, syncing: Syncing) -> int:
    """Return the room that a node with these options needs for so many more blocks of an idle network."""
    kept_blocks = min(blocks, syncing.block_window or blocks)
    kept_states = min(blocks, syncing.state_window or blocks)
    return max(kept_blocks * BLOCK_BYTES + kept_states * PAST_STATE_BYTES, MIN_DISK_BYTES)


def _check_disk(folder: Path, blobs: int, chain: int) -> Check:
    there = find_disk(folder)
    if not os.access(there, os.W_OK | os.X_OK):
        return Check("disk", f"{there} is not writable", "fix its permissions, or choose another with --base-path")
    gib = 2**30
    free = shutil.disk_usage(there).free
    stored_blobs = measure_size(folder / "blobs")
    new_blobs = max(blobs - stored_blobs, 0)
    summary = (
        f"{free / gib:,.0f} GiB are free at {there}; within a year the node may add {new_blobs / gib:,.0f} GiB of "
        f"blobs and {chain / gib:,.0f} GiB of chain, or more on a busy network"
    )
    if free >= chain + new_blobs:
        return Check("disk", summary)
    fits_for_now = free >= MIN_DISK_BYTES + new_blobs
    if not fits_for_now and free <= MIN_DISK_BYTES + gib:
        return Check("disk", summary, "free some space, or choose another disk with --base-path")
    remedies = []
    if chain > MIN_DISK_BYTES and free <= chain + gib:
        remedies.append("keep less history with --blocks-pruning and --state-pruning")
        chain = MIN_DISK_BYTES
    if free < chain + new_blobs:
        remedies.append(f"limit blob storage with --blob-capacity {(free + stored_blobs - chain) // gib}GiB")
    advice = ", and ".join(remedies)
    # Nobody asked for a default capacity, and few nodes ever use it.
    if fits_for_now or blobs in (BLOB_CAPACITY, KEEPER_BLOB_CAPACITY):
        return Check("disk", f"{summary}; to be safe, {advice}", is_known=False)
    return Check("disk", summary, advice)


def _check_rpc(joining: Joining, running: Client | None) -> Check:
    port = joining.serving.rpc_port
    if running is not None:
        return Check("rpc", f"a node of this chain is running at {running.url}", is_running=True)
    try:
        bind_socket(joining.serving.rpc_interface, port).close()
    except PortUnavailable as error:
        return refused("rpc", error)
    return Check("rpc", f"port {port} is free")


def judge(heard: ProbeResult, port: int, has_bootnodes: bool, is_public: bool = False) -> Iterator[Check]:
    """Turn the result of a test connection to the network into checks of peers, clock and port.

    Only a node that announces a public address (``is_public``) has to be reachable.
    """
    for expected, actual in heard.mistaken.items():
        yield Check(
            "bootnode",
            f"{actual} answers in place of {expected}",
            "correct its address in --bootnodes or --reserved-nodes",
        )
    if heard.foreign:
        actual = f"{', '.join(sorted(heard.foreign))} of --bootnodes or --reserved-nodes is on another chain"
        yield Check("chain", actual, FOREIGN_BOOTNODE_ADVICE)
        if not heard.blocks:
            return
    if not heard.peers:
        for address, problem in sorted(heard.problems.items()):
            if parse_address(address).peer not in heard.mistaken:
                finding, _, remedy = problem.partition(": ")
                yield Check("bootnode", f"{address} {finding}", remedy)
        advice = (
            "check the boot nodes' addresses and the firewall" if has_bootnodes else "specify a node with --bootnodes"
        )
        yield Check("peers", "no node of this network answers", advice)
        return
    yield Check("peers", f"{heard.peers} answered")
    if heard.blocks:
        actual, _, advice = heard.clock.partition(": ")
        yield Check("clock", actual or "in sync with its peers", advice)
    else:
        yield Check("clock", "no peer announced a block to compare it with", is_known=False)
    if True in heard.reached:
        yield Check("port", f"peers can reach port {port}")
    elif heard.reached and not is_public:
        found = f"peers cannot reach port {port}, as is usual behind NAT. {WITHOUT_INBOUND}"
        yield Check("port", found, note={"number": port, "reachable": False})
    elif heard.reached:
        yield Check("port", f"peers cannot reach port {port}", "open it in the firewall, and forward it in the router")
    else:
        yield Check("port", f"no peer could test whether port {port} is reachable", is_known=False)
