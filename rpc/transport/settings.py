"""RPC server settings and limits, in a module that can be imported without loading the server."""

from __future__ import annotations

from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network

Network = IPv4Network | IPv6Network


@dataclass(frozen=True, slots=True)
class RpcLimits:
    """Bounds of what callers may ask for. ``rate`` is calls a minute from one address, None for no bound.

    ``held_bytes`` bounds what all connections together make the node hold: messages that have not come whole or are not
    answered yet, and answers that are not read yet. Past it a caller with more than an equal share is cut off.
    """

    connections: int = 128
    subscriptions: int = 128
    message_bytes: int = 8 * 1024 * 1024
    batch: int = 256
    rate: int | None = None
    held_bytes: int = 64 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class RpcSettings:
    """The RPC server's settings. ``origins`` are the allowed web origins (`solvent.rpc.transport.origins`)."""

    limits: RpcLimits = field(default_factory=RpcLimits)
    origins: tuple[str, ...] = ()
    allows_unsafe: bool = True
    is_everybody_operator: bool = False
    """Whether requests without the operator token get unsafe methods too (`solvent.machine.operator_token`)."""
    trusted_proxies: tuple[Network, ...] = ()
    """The reverse proxies whose ``X-Forwarded-For`` names the client."""
