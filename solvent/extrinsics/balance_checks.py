"""Balance checks before a call is sent, so that no fee is paid for a call that the account cannot afford."""

from __future__ import annotations

from typing import Any, Protocol

from solvent.amounts import format_amount, show_amount
from solvent.errors import InsufficientBalance
from solvent.runtime.crypto import derive_seed, public_key, to_ss58
from solvent.runtime.pallets import balances, system
from solvent.runtime.parameters import TOKEN

LEFT_FOR_FEES = TOKEN // 20
"""The balance that must stay free: dozens of fees, and the existential deposit."""
GIVER = "//Alice"
DEFAULT_URL = "http://127.0.0.1:9944"
"""The default of ``--url``."""


class Reader(Protocol):
    """Anything that reads the chain's storage, such as ``solvent.Client``."""

    def read(self, descriptor: Any, key: Any = ..., at: bytes | None = ...) -> Any: ...


def require_balance(chain: Reader, account: bytes, amount: int = 0, what: str = "") -> None:
    """Raise `InsufficientBalance` unless ``amount`` units are free, plus fees. ``what`` names their purpose."""
    balance = chain.read(balances.ACCOUNTS, account) or balances.EMPTY
    missing = amount + LEFT_FOR_FEES - balance.free
    if missing > 0:
        held = f" free and {format_amount(balance.held)} held in bonds or escrow" if balance.held else ""
        needed = show_amount(amount, "up") if amount > balance.free else format_amount(amount)
        need = f"but {what} needs {needed} plus fees" if amount else "too little for fees"
        raise InsufficientBalance(
            f"{to_ss58(account)} has {format_amount(balance.free)}{held}, {need}: "
            f"send it {show_amount(missing, 'up')} or more{_advise_where_tokens_are_free(chain, account, missing)}"
        )


def _advise_where_tokens_are_free(chain: Reader, account: bytes, missing: int) -> str:
    """Return the command that funds the account on a test network: from //Alice if she has enough, or a faucet."""
    funder = public_key(derive_seed(GIVER))
    funder_balance = chain.read(balances.ACCOUNTS, funder)
    url = getattr(chain, "url", DEFAULT_URL)
    url_option = "" if url == DEFAULT_URL else f" --url {url}"
    if funder_balance is None and chain.read(system.PARAMETERS).preset == "testnet":
        return f" (solvent faucet {to_ss58(account)}{url_option})"
    if account == funder or funder_balance is None or funder_balance.free < 2 * missing:
        return ""
    return f" (solvent tx transfer --from {GIVER} --to {to_ss58(account)} {-(-missing // TOKEN)}{url_option})"
