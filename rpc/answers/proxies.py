"""RPC response types for proxies."""

from __future__ import annotations

from typing import TypedDict

from solvent.rpc.answers.basic_types import AccountJson, AmountJson


class ProxyJson(TypedDict):
    """A key that signs an account's calls of one ``kind``, ``worker`` or ``submitter``. ``cap`` is the most that the
    account can lose through the key. It has four parts:

    - ``spent`` is the amount that has left the account. A worker's later earnings reduce it, down to 0.
    - ``atRisk`` is in stakes, bonds and escrows.
    - ``feeReserve`` is kept for the transaction fees of running jobs. It is 0 except on runtime version 4.
    - ``left`` is the rest.
    """

    key: AccountJson
    kind: str
    cap: AmountJson
    spent: AmountJson
    atRisk: AmountJson
    feeReserve: AmountJson
    left: AmountJson
