"""Options for what a node serves: RPC, metrics, the index and blob storage."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, fields
from functools import wraps
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from solvent.cli.options import IP_ADDRESS, MIB, Mebibytes, SizeType, combine, option_with_default
from solvent.cli.output import AMOUNT, warn
from solvent.cli.suri import OWN_SURI_HELP, SURI_HELP, read_secret
from solvent.cli.url_options import S3_VARIABLE, list_allowed
from solvent.keys import ProxySeed
from solvent.node.blobs.bucket import Bucket, BucketInvalid, open_bucket
from solvent.node.config import BLOB_CACHE, FAUCET_AMOUNT, FAUCET_GRANTS, FaucetConfig, NodeConfig
from solvent.node.keystore import SeedSigner
from solvent.rpc.transport.settings import Network, RpcLimits, RpcSettings
from solvent.runtime.parameters import TOKEN

DEFAULTS = RpcLimits()


@dataclass(frozen=True, slots=True)
class Serving:
    """The parsed serving options.

    ``index`` is None for the node type's default. ``prometheus_port`` is None if metrics are off. ``holder`` and
    ``faucet`` are secret URIs.
    """

    rpc_port: int
    rpc_external: bool
    blob_capacity: int
    holder: str | None
    holder_bond: int
    index: bool | None
    methods: str
    cors: tuple[str, ...]
    limits: RpcLimits
    prometheus_port: int | None
    prometheus_external: bool
    log_format: str
    trusted_proxies: tuple[Network, ...] = ()
    rpc_host: str | None = None
    prometheus_host: str | None = None
    ipv6: bool = False
    faucet: str | None = None
    faucet_amount: int = FAUCET_AMOUNT
    faucet_per_address: int = FAUCET_GRANTS
    bucket: Bucket | None = None
    blob_cache: int = BLOB_CACHE
    allow_url: tuple[str, ...] = ()
    no_urls: bool = False
    is_capacity_default: bool = False

    @property
    def rpc_interface(self) -> str:
        """The IP address that the RPC server listens on."""
        return self.rpc_host or self.interface(self.rpc_external)

    def interface(self, is_external: bool) -> str:
        """Return the IP address that stands for all interfaces, or for localhost."""
        return "127.0.0.1" if not is_external else "::" if self.ipv6 else "0.0.0.0"

    def configure(self, folder: Path, genesis: dict[str, Any], index: bool) -> NodeConfig:
        """Build the configuration of a node with its data in ``folder``. ``index`` is the default of ``--index``."""
        return NodeConfig(
            folder,
            genesis=genesis,
            rpc_host=self.rpc_interface,
            rpc_port=self.rpc_port,
            blob_capacity=self.blob_capacity,
            blob_account_capacity=self.blob_capacity // 2,
            blobs_follow_disk=self.is_capacity_default and self.bucket is None,
            index=index if self.index is None else self.index,
            rpc=self._settings(),
            metrics_host=self.prometheus_host or self.interface(self.prometheus_external),
            metrics_port=self.prometheus_port,
            holder=SeedSigner(read_secret(self.holder)) if self.holder else None,
            holder_bond=self.holder_bond,
            faucet=self._faucet(),
            bucket=self.bucket,
            blob_cache=self.blob_cache,
            base_command=() if self.no_urls else build_base_command(list_allowed(self.allow_url)),
        )

    def _faucet(self) -> FaucetConfig | None:
        if self.faucet is None:
            return None
        secret_key = read_secret(self.faucet)
        if isinstance(secret_key, ProxySeed):
            raise click.UsageError("a proxy cannot transfer tokens; give the account's own secret as --faucet")
        return FaucetConfig(SeedSigner(secret_key), self.faucet_amount, self.faucet_per_address)

    def _settings(self) -> RpcSettings:
        """Return the RPC server's settings. ``auto`` serves unsafe methods only to the operator, on loopback."""
        allows_unsafe = self.methods == "unsafe" or (
            self.methods == "auto" and ip_address(self.rpc_interface).is_loopback
        )
        return RpcSettings(self.limits, self.cors, allows_unsafe, self.methods == "unsafe", self.trusted_proxies)


def build_base_command(allowed: Sequence[str]) -> tuple[str, ...]:
    """Return the command with which a holder downloads base models, trusting these URL prefixes."""
    return (sys.executable, "-P", "-m", "solvent.ml.training.weights.base_downloads", *allowed)


def _open_bucket(url: str | None, endpoint: str | None) -> Bucket | None:
    if url is None and endpoint is not None:
        raise click.UsageError("--s3-endpoint needs --blob-store")
    if url is not None and endpoint is None and os.environ.get(S3_VARIABLE):
        # Following the variable would move the store of a node that has always used Amazon S3.
        warn(f"{S3_VARIABLE} applies only to tasks' URLs. If {url} is on that server too, pass --s3-endpoint")
    try:
        return None if url is None else open_bucket(url, endpoint or "")
    except BucketInvalid as error:
        raise click.BadParameter(str(error), param_hint="--blob-store") from None


def _split(_: click.Context, __: click.Parameter, value: str | None) -> tuple[str, ...]:
    return tuple(origin.strip() for origin in (value or "").split(",") if origin.strip())


def _parse_networks(context: click.Context, option: click.Parameter, value: str | None) -> tuple[Network, ...]:
    try:
        return tuple(ip_network(text) for text in _split(context, option, value))
    except ValueError as error:
        raise click.BadParameter(f"{error}; give addresses or networks, such as 127.0.0.1,10.0.0.0/8") from None


SERVING_SECTIONS = {
    "RPC and explorer": (
        *("--rpc-port", "--rpc-external", "--rpc-host", "--rpc-methods", "--rpc-cors", "--rpc-trusted-proxies"),
        *("--ipv6", "--index"),
    ),
    "RPC limits": (
        *("--rpc-rate-limit", "--rpc-max-connections", "--rpc-max-subscriptions-per-connection"),
        *("--rpc-max-request-size", "--rpc-max-batch", "--rpc-max-buffered"),
    ),
    "Blob storage": ("--blob-capacity", "--blob-store", "--s3-endpoint", "--blob-cache"),
    "Holder": ("--holder", "--holder-bond", "--allow-url", "--no-urls"),
    "Faucet": ("--faucet", "--faucet-amount", "--faucet-per-address"),
    "Logs and metrics": (
        *("--log-level", "--log-format", "--quiet"),
        *("--prometheus-port", "--prometheus-external", "--prometheus-host", "--no-prometheus"),
    ),
}
"""The headings in the help that `solvent dev` and `solvent node` share."""
_OPTIONS = combine(
    option_with_default(
        "--rpc-port", 9944, click.IntRange(0, 65535), "Serve RPC and the explorer on this port; 0 picks a free one."
    ),
    click.option("--rpc-external", is_flag=True, help="Serve RPC on all interfaces, not only on localhost."),
    click.option("--rpc-host", type=IP_ADDRESS, help="Serve RPC on the interface with this address only."),
    click.option("--ipv6", is_flag=True, help="Listen on IPv6 as well as IPv4 wherever all interfaces are used."),
    option_with_default(
        "--blob-capacity",
        "20GiB",
        SizeType(),
        "Use at most this much space for blobs, on disk or in --blob-store. Without this option, a validator or "
        "holder may use 64GiB, and open tasks of a development chain the free disk.",
    ),
    click.option(
        "--blob-store",
        metavar="URL",
        help="Keep blobs in S3-compatible storage, such as s3://bucket/node-1. Each node needs its own prefix.",
    ),
    click.option("--s3-endpoint", metavar="URL", help="Reach --blob-store at this server. Default: Amazon S3."),
    option_with_default(
        "--blob-cache", "2GiB", SizeType(), "With --blob-store: also keep this much of the recently used blobs on disk."
    ),
    click.option(
        "--holder",
        metavar="SECRET",
        help=f"Earn as a holder (storage provider) of tasks' blobs, with this account's secret: {SURI_HELP}.",
    ),
    option_with_default("--holder-bond", "1000", AMOUNT, "Bond this many SOLV as a holder."),
    click.option(
        "--allow-url",
        multiple=True,
        metavar="PREFIX",
        help="With --holder: trust base models' URLs with this prefix. Others must be public. Repeatable.",
    ),
    click.option("--no-urls", is_flag=True, help="With --holder: fetch base models only from peers, not from hubs."),
    click.option(
        "--faucet",
        metavar="SECRET",
        help=f"Give test tokens to whoever asks, from this account: {OWN_SURI_HELP}. Refused on canary and "
        "mainnet. Default: //Ferdie on development chains, otherwise off.",
    ),
    option_with_default(
        "--faucet-amount", str(FAUCET_AMOUNT // TOKEN), AMOUNT, "Give an account this many SOLV, at most once a day."
    ),
    option_with_default(
        "--faucet-per-address",
        FAUCET_GRANTS,
        click.IntRange(1),
        "Give to at most this many accounts a day for one IP address.",
    ),
    click.option(
        "--index/--no-index", default=None, help="Keep an index for the explorer. Default: on, except for validators."
    ),
    click.option(
        "--rpc-methods",
        "methods",
        type=click.Choice(["auto", "safe", "unsafe"]),
        default="auto",
        show_default=True,
        help="Choose whether to serve unsafe RPC methods; auto serves them to Solvent's commands and Python client "
        "on this machine, unless RPC is open to others.",
    ),
    click.option(
        "--rpc-trusted-proxies",
        "trusted_proxies",
        callback=_parse_networks,
        metavar="NETWORKS",
        help="Take the client's address for rate limits from X-Forwarded-For if one of these reverse proxies sent it "
        "(comma-separated addresses or networks). Each must set that header itself. Default: none.",
    ),
    click.option(
        "--rpc-cors",
        "cors",
        envvar="SOLVENT_RPC_CORS",
        callback=_split,
        metavar="ORIGINS",
        help="Allow these browser origins (comma-separated, or `all`). Localhost is always allowed.",
    ),
    option_with_default(
        "--rpc-max-connections", DEFAULTS.connections, click.IntRange(1), "Accept at most this many RPC connections."
    ),
    option_with_default(
        "--rpc-max-subscriptions-per-connection",
        DEFAULTS.subscriptions,
        click.IntRange(0),
        "Allow at most this many subscriptions per connection.",
    ),
    option_with_default(
        "--rpc-max-request-size", DEFAULTS.message_bytes // MIB, Mebibytes(1, 64), "Limit a request to this many MiB."
    ),
    option_with_default("--rpc-max-batch", DEFAULTS.batch, click.IntRange(1), "Limit a batch to this many calls."),
    click.option(
        "--rpc-max-buffered",
        default=DEFAULTS.held_bytes // MIB,
        show_default=True,
        type=Mebibytes(1),
        help="Buffer at most this many MiB of requests and responses, over all connections.",
    ),
    click.option(
        "--rpc-rate-limit",
        type=click.IntRange(1),
        help="Limit each IP address to this many calls per minute. Default: no limit.",
    ),
    option_with_default(
        "--prometheus-port",
        9615,
        click.IntRange(0, 65535),
        "Serve Prometheus metrics at /metrics on this port; 0 picks a free one.",
    ),
    click.option("--prometheus-external", is_flag=True, help="Serve metrics on all interfaces."),
    click.option("--prometheus-host", type=IP_ADDRESS, help="Serve metrics on the interface with this address only."),
    click.option("--no-prometheus", is_flag=True, help="Do not serve metrics."),
    option_with_default("--log-format", "text", click.Choice(["text", "json"]), "Write logs as text or as JSON lines."),
)


def serving_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options, and hand them to the command as ``serving``."""

    @wraps(function)
    def command(**options: Any) -> Any:
        limits = RpcLimits(
            options.pop("rpc_max_connections"),
            options.pop("rpc_max_subscriptions_per_connection"),
            options.pop("rpc_max_request_size") * MIB,
            options.pop("rpc_max_batch"),
            options.pop("rpc_rate_limit"),
            options.pop("rpc_max_buffered") * MIB,
        )
        for name in ("rpc", "prometheus"):
            if options[f"{name}_host"] and options[f"{name}_external"]:
                raise click.UsageError(f"--{name}-host names one interface, and --{name}-external all; use one of them")
        options["bucket"] = _open_bucket(options.pop("blob_store"), options.pop("s3_endpoint"))
        capacity_source = click.get_current_context().get_parameter_source("blob_capacity")
        options["is_capacity_default"] = capacity_source is ParameterSource.DEFAULT
        if options.pop("no_prometheus"):
            options["prometheus_port"] = None
        settings = {setting.name: options.pop(setting.name) for setting in fields(Serving) if setting.name in options}
        return function(serving=Serving(limits=limits, **settings), **options)

    return _OPTIONS(command)
