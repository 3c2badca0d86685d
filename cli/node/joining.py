"""Options for joining a network: boot nodes and ports, combined with the validator, serving and sync options."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

from solvent.cli.node.invitation import Invitation, InvitationType
from solvent.cli.node.serving import Serving, serving_options
from solvent.cli.node.syncing import Syncing, syncing_options
from solvent.cli.node.validating import Validating, validating_options
from solvent.cli.options import SizeType, gather, option_with_default
from solvent.node.config import KEEPER_BLOB_CAPACITY, RELAY_BANDWIDTH
from solvent.node.networks import NetworkConfig
from solvent.p2p.addresses import parse_public_address
from solvent.p2p.interface import AddressInvalid, Limits
from solvent.p2p.reserved import parse_reserved_address

ADDRESS_LISTS = ("--bootnodes", "--reserved-nodes")
"""The options that take several multiaddresses in a row, as in Substrate."""


@dataclass(frozen=True, slots=True)
class Joining:
    """The parsed options of a network node."""

    validating: Validating
    serving: Serving
    syncing: Syncing
    bootnodes: tuple[str, ...]
    port: int
    listen_addr: str | None
    connections_per_address: int
    public_addr: tuple[str, ...]
    invitation: Invitation | None = None
    reserved_nodes: tuple[str, ...] = ()
    reserved_only: bool = False
    relay_bandwidth: int = RELAY_BANDWIDTH

    @property
    def listen(self) -> str:
        """The multiaddress to listen on for peers."""
        return (
            self.listen_addr
            or f"/{'ip6' if self.serving.ipv6 else 'ip4'}/{self.serving.interface(True)}/tcp/{self.port}"
        )

    @property
    def blob_capacity(self) -> int:
        """The most bytes of blobs. A validator's or holder's default is larger, since it keeps those of others."""
        is_keeper = self.validating.validator or self.validating.known or self.serving.holder
        return KEEPER_BLOB_CAPACITY if is_keeper and self.serving.is_capacity_default else self.serving.blob_capacity

    def configure(self, folder: Path, genesis: dict[str, Any]) -> NetworkConfig:
        """Build the configuration of a node with its data in ``folder``. Only full nodes index by default."""
        keys = self.validating.open_keys(folder)
        serving = replace(self.serving, blob_capacity=self.blob_capacity)
        config = serving.configure(folder, genesis, index=keys is None)
        config = replace(config, faucet_url=self.invitation.url if self.invitation else "")
        return NetworkConfig(
            replace(config, state_window=self.syncing.state_window, block_window=self.syncing.block_window),
            keys,
            self.validating.node_key,
            self.listen,
            self.bootnodes,
            warp=self.syncing.warp,
            checkpoint=self.syncing.checkpoint,
            quiet_slots=self.validating.quiet_slots,
            connections_per_address=self.connections_per_address,
            public=self.public_addr,
            reserved=self.reserved_nodes,
            reserved_only=self.reserved_only,
            is_state_window_default=self.syncing.is_state_window_default,
            inviter=self.invitation,
            is_full_sync=not self.syncing.warp and not self.syncing.is_mode_default,
            relay_bandwidth=self.relay_bandwidth,
        )


def _read_public(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> tuple[str, ...]:
    try:
        return tuple(str(parse_public_address(text)) for text in texts)
    except AddressInvalid as error:
        raise click.BadParameter(str(error)) from None


def _read_reserved(_: click.Context, __: click.Parameter, texts: tuple[str, ...]) -> tuple[str, ...]:
    try:
        return tuple(str(parse_reserved_address(text)) for text in texts)
    except AddressInvalid as error:
        raise click.BadParameter(str(error)) from None


def expand_address_lists(args: list[str]) -> list[str]:
    """Rewrite ``--bootnodes A B`` as ``--bootnodes A --bootnodes B``, since click takes one value for an option."""
    expanded: list[str] = []
    option = ""
    for arg in args:
        if not arg.startswith("/"):
            option = arg
        elif option in ADDRESS_LISTS and expanded[-1] != option:
            expanded.append(option)
        expanded.append(arg)
    return expanded


joining_options = gather(
    "joining",
    Joining,
    click.option(
        "--join",
        "invitation",
        type=InvitationType(),
        help="Join the network of this URL, which solvent invite prints. Its genesis file is fetched, checked against "
        "the URL's hash, and pinned in the data directory.",
    ),
    validating_options,
    click.option(
        "--bootnodes",
        multiple=True,
        metavar="ADDRESS",
        help="Connect to the boot nodes at these multiaddresses, besides those in the genesis file. Repeatable.",
    ),
    click.option(
        "--reserved-nodes",
        multiple=True,
        metavar="ADDRESS",
        callback=_read_reserved,
        help="Stay connected to the nodes at these multiaddresses, beyond the limits on peers, and never pass their "
        "addresses on. Repeatable.",
    ),
    click.option(
        "--reserved-only",
        is_flag=True,
        help="Have no peers but --reserved-nodes, as for a validator behind sentries. Boot nodes are not dialled.",
    ),
    option_with_default("--port", 30333, click.IntRange(0, 65535), "Listen for peers on this TCP port."),
    click.option(
        "--listen-addr",
        metavar="ADDRESS",
        help="Listen for peers on this multiaddress, such as /ip4/192.0.2.1/tcp/30333. Overrides --port.",
    ),
    click.option(
        "--public-addr",
        multiple=True,
        metavar="ADDRESS",
        callback=_read_public,
        envvar="SOLVENT_PUBLIC_ADDR",
        help="Announce this address to peers, such as node.example.org:30333 or /ip4/192.0.2.1/tcp/30333. Use it "
        "behind port forwarding or in a container. Repeatable.",
    ),
    option_with_default(
        "--connections-per-address",
        Limits().connections_per_address,
        click.IntRange(1),
        "Accept at most this many peers per IP address. Raise it for nodes behind one NAT, as in containers.",
    ),
    click.option(
        "--relay-bandwidth",
        default=f"{RELAY_BANDWIDTH // 2**20}MiB",
        show_default=True,
        type=SizeType(),
        envvar="SOLVENT_RELAY_BANDWIDTH",
        help="Relay at most this many bytes of blobs a second, on average, between peers that cannot dial each other. "
        "0 turns relaying off.",
    ),
    serving_options,
    syncing_options,
)
"""Adds the options, and hands them to the command as ``joining``."""
