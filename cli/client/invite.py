"""``solvent invite``: print the line with which others join a node's network."""

from __future__ import annotations

from urllib.parse import urlsplit

import click

from solvent.cli.node.invitation import Invitation, InvitationType, fetch_genesis, parse_invitation
from solvent.cli.options import JSON, NODE_URL
from solvent.cli.output import print_json, say, warn
from solvent.client import Client
from solvent.node.networks import compute_genesis_hash, describe_known_keys


@click.command(name="invite")
@click.argument("public_url", type=InvitationType(), required=False)
@NODE_URL
@JSON
def command(public_url: Invitation | None, url: str, as_json: bool) -> None:
    """Print the join URL of a node's network, to hand out.

    PUBLIC_URL is the node's RPC URL as other machines reach it; by default --url. They also need its peer port. The
    join URL carries the genesis hash, against which `solvent node --join` checks the genesis file that it fetches.

    \b
    solvent invite http://192.0.2.1:9944
    """
    with Client(url) as client:
        own = parse_invitation(client.active_url)
    genesis = fetch_genesis(own)
    hash_, warning = compute_genesis_hash(genesis), describe_known_keys(genesis)
    invitation = Invitation((public_url or own).url, hash_)
    if warning:
        warn(warning)
    if public_url is None and _is_local_name(host := urlsplit(own.url).hostname or ""):
        warn(
            f"this URL works only where the name {host} resolves; for other machines, run solvent invite PUBLIC_URL. "
            "With Compose, join from this machine with docker-compose.same-host.yml, and let others in with "
            "docker-compose.public.yml"
        )
    if as_json:
        print_json({"url": str(invitation), "genesisHash": "0x" + hash_.hex(), "hasKnownKeys": bool(warning)})
    else:
        say(str(invitation))


def _is_local_name(host: str) -> bool:
    """Return whether a host is a name without a domain, such as that of a Compose service."""
    return host != "localhost" and "." not in host and ":" not in host
