"""Signing through a proxy, and atomic batches. Both need runtime version 4.

A `solvent.keys.ProxySeed` goes wherever a seed does::

    client.submit_and_wait(owner, "proxy", proxy.AddProxy(public_key(key), "submitter", 10 * TOKEN))
    client.submit_and_wait(ProxySeed(key, public_key(owner)), "tasks", tasks.Cancel(task))
"""

from __future__ import annotations

from solvent.errors import BadArgument
from solvent.extrinsics.arguments import build_call
from solvent.extrinsics.balance_checks import Reader
from solvent.keys import ProxySeed
from solvent.runtime.block import Call
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.pallets import caps, proxy, system, utility


def wrap_call(seed: bytes, call: Call) -> Call:
    """Return the call that ``seed`` signs to make ``call``: the same, or a ``proxy.proxy`` that carries it."""
    return Call(*utility.PROXY, encode(proxy.Proxied(seed.account, call))) if isinstance(seed, ProxySeed) else call


def batch_all(*calls: tuple[str, Record]) -> utility.BatchAll:
    """Return the arguments of ``utility.batch_all``, which runs up to 64 calls: either all take effect, or none.

    :param calls: Pairs of a pallet's name and a call's argument record.
    :raises BadArgument: A pallet has no such call, or a field has the wrong type.
    """
    return utility.BatchAll(tuple(build_call(pallet, args) for pallet, args in calls))


def require_proxies(chain: Reader) -> None:
    """Raise `BadArgument` unless the chain has proxies and batches. Before block 1 its version is not known yet."""
    if (version := chain.read(system.RUNTIME_VERSION)) < proxy.SINCE and chain.read(system.NUMBER):
        raise BadArgument(
            f"proxies and batches need runtime version {proxy.SINCE}, and this chain runs version {version}; sign "
            "with the account's own key"
        )


def find_proxy(chain: Reader, seed: bytes) -> caps.Proxy | None:
    """Return the chain's record of a proxy key; None for an account's own key.

    :raises BadArgument: The key was revoked or never added, or the chain has no proxies.
    """
    if not isinstance(seed, ProxySeed):
        return None
    key = public_key(seed)
    registered: caps.Proxy | None = next(
        (listed for listed in list_proxies(chain, seed.account) if listed.key == key), None
    )
    if registered is None:
        require_proxies(chain)
        raise BadArgument(
            f"{to_ss58(key)} is not a proxy of {to_ss58(seed.account)}: it was revoked, or never added; its owner "
            "adds one with `solvent proxy add`"
        )
    return registered


def list_proxies(chain: Reader, account: bytes) -> tuple[caps.Proxy, ...]:
    """Return an account's proxies."""
    return chain.read(caps.PROXIES, account) or ()


def find_worker_key(chain: Reader, account: bytes) -> bytes | None:
    """Return the key of an account's worker proxy, or None."""
    return get_worker_key(list_proxies(chain, account))


def get_worker_key(proxies: tuple[caps.Proxy, ...]) -> bytes | None:
    """Return the key of the worker proxy among an account's proxies, or None."""
    return next((listed.key for listed in proxies if listed.kind == caps.WORKER), None)
