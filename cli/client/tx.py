"""``solvent tx``: sign a transaction and send it; by default wait until it is in a finalized block."""

from __future__ import annotations

import time
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NoReturn

import click

from solvent.cli.client.recipient import warn_if_unspendable
from solvent.cli.client.stranding import describe_stranding
from solvent.cli.options import JSON, NODE_URL, gather
from solvent.cli.output import ACCOUNT, AMOUNT, fail, format_amount, print_json, say, show_amount, warn
from solvent.cli.suri import read_secret, signer_option
from solvent.client import Client, Outcome, Submitted
from solvent.errors import InsufficientBalance, NodeUnreachable, SubmissionRefused, WaitTimedOut, WouldFail
from solvent.extrinsics.balance_checks import require_balance
from solvent.extrinsics.sending import resend_if_usurped, send
from solvent.keys import account_of
from solvent.outcomes import describe_failure
from solvent.runtime.codec import Record
from solvent.runtime.crypto import to_ss58
from solvent.runtime.executive import Failure
from solvent.runtime.pallets import balances, system

LOW_BALANCE = balances.InsufficientBalance.__name__
RESTART_SECONDS = 60.0
"""How long a node that has answered may be away. Giving up sooner would leave open whether the call is executed."""
FINALITY_SECONDS, FINALITY_POLL_SECONDS = 20.0, 0.25


@click.group(name="tx")
def command() -> None:
    """Sign and send transactions."""


@dataclass(frozen=True)
class TxOptions:
    """The options of every transaction: the signer, the tip, the node and the output mode."""

    suri: str
    tip: int
    wait: bool
    url: str
    as_json: bool

    @cached_property
    def secret_key(self) -> bytes:
        """The sender's secret key. Reading it may prompt for a password."""
        return read_secret(self.suri)

    @property
    def account(self) -> bytes:
        """The sender."""
        return account_of(self.secret_key)

    def send(self, pallet: str, args: Record, what: str, spent: int = 0) -> Outcome | None:
        """Dry-run a call, submit it, wait if asked, and print the result. Exits with 1 if the call fails.

        ``what`` names the call in the output, and ``spent`` is what it takes from the free balance, in units. Returns
        the outcome for further text output, or None with ``--no-wait`` or ``--json``.
        """
        with Client(self.url, patience=2.0) as client:
            self._require_funds(client, spent)
            stranding = describe_stranding(client, self.account, args, self.tip)
        if stranding:
            warn(stranding)
        with Client(self.url, patience=RESTART_SECONDS) as client:
            if not self.wait:
                self._print_pending(self._submit(client, pallet, args, spent), what)
                return None
            submitted, outcome, is_final = resend_if_usurped(
                lambda: _await_outcome(client, self._submit(client, pallet, args, spent))
            )
        if not is_final:
            warn(f"block {outcome.block_number} is not finalized yet, so a reorganization could still undo this call")
        if self.as_json:
            print_json({**_identify(submitted), **describe(outcome), "finalized": is_final})
            if not outcome.ok:
                click.get_current_context().exit(1)
            return None
        if outcome.error is not None:
            fail(f"{describe_failure(outcome.error)} (fee {show_amount(outcome.fee)})")
        say(f"Sent {what} in block {outcome.block_number}, fee {show_amount(outcome.fee)}")
        return outcome

    def _print_pending(self, submitted: Submitted, what: str) -> None:
        if self.as_json:
            print_json({**_identify(submitted), "status": "pending"})
            return
        say(f"Submitted {what}: 0x{submitted.hash.hex()}")
        say("It is pending, and may still fail or be dropped.")

    def _require_funds(self, client: Client, spent: int) -> None:
        """Check the balance, because a busy node skips the dry run."""
        free = (client.read(balances.ACCOUNTS, self.account) or balances.EMPTY).free
        if spent and spent + self.tip >= free:
            failure = Failure(
                "balances", LOW_BALANCE, f"{spent + self.tip} units plus a fee are needed, but {free} are free"
            )
            self._refuse(failure, self._find_shortage(client, spent))

    def _submit(self, client: Client, pallet: str, args: Record, spent: int) -> Submitted:
        try:
            submitted: Submitted = send(client, self.secret_key, pallet, args, tip=self.tip)
            return submitted
        except WouldFail as error:
            self._refuse(error.failure, self._find_shortage(client, spent) if error.failure.code == LOW_BALANCE else "")
        except SubmissionRefused as error:
            if error.reason == "unaffordable":
                require_balance(client, self.account, spent + self.tip, "this call")
            raise

    def _find_shortage(self, client: Client, spent: int) -> str:
        """Describe the missing amount and where to send it. Empty if ``spent`` is unknown."""
        try:
            require_balance(client, self.account, spent + self.tip, "this call")
        except InsufficientBalance as error:
            return f"balances.{LOW_BALANCE}: {error}" if spent else ""
        return ""

    def _refuse(self, failure: Failure, message: str) -> NoReturn:
        """Exit because the call would fail, printing ``message`` or else the chain's error."""
        if not self.as_json:
            if not message and failure.code == LOW_BALANCE:
                message = f"{describe_failure(failure)}: send the rest to {to_ss58(self.account)}"
            fail(f"{message or describe_failure(failure)} (nothing was sent, and no fee paid)")
        unsent = {"hash": None, "nonce": None, "blockNumber": None, "blockHash": None, "index": None}
        print_json({**unsent, "ok": False, "fee": "0", "error": _document(failure), "events": []})
        click.get_current_context().exit(1)


def _await_outcome(client: Client, submitted: Submitted) -> tuple[Submitted, Outcome, bool]:
    """Wait for a call's block, and briefly for its finality. Return the extrinsic, its outcome and whether it is final.

    Until then, another fork could give its nonce to another call of the account.
    """
    try:
        outcome = client.wait(submitted)
        deadline = time.monotonic() + FINALITY_SECONDS
        while True:
            finalized = client.finalized_number()
            outcome = client.wait(submitted)  # after that read, so that this block and the finalized one share a chain
            is_final = outcome.block_number <= finalized
            if is_final or time.monotonic() >= deadline:
                return submitted, outcome, is_final
            time.sleep(FINALITY_POLL_SECONDS)
    except (NodeUnreachable, WaitTimedOut) as error:
        fail(
            str(error),
            f"The transaction 0x{submitted.hash.hex()} may still be executed. Look it up in the explorer before you "
            "send it again.",
        )


def _identify(submitted: Submitted) -> dict[str, Any]:
    return {"hash": "0x" + submitted.hash.hex(), "nonce": submitted.nonce}


tx_options = gather(
    "options",
    TxOptions,
    signer_option("Sign with this account."),
    click.option(
        "--tip",
        type=AMOUNT,
        default="0",
        help="Add this many SOLV to the fee, for priority in the transaction pool. Default: 0.",
    ),
    click.option(
        "--wait/--no-wait",
        default=True,
        help="Wait until the transaction is executed. Without waiting it is only pending. Default: wait.",
    ),
    NODE_URL,
    JSON,
)
"""Adds the options, and hands them to the command as ``options``."""


@command.command()
@tx_options
@click.option(
    "--to", "to", required=True, type=ACCOUNT, help="Send to this address, or a development account such as //Bob."
)
@click.option("--keep-alive", is_flag=True, help="Fail if the sender would fall below the existential deposit.")
@click.argument("amount", type=AMOUNT)
def transfer(options: TxOptions, to: bytes, keep_alive: bool, amount: int) -> None:
    """Send AMOUNT SOLV to an account."""
    warn_if_unspendable(to)
    args = balances.TransferKeepAlive(to, amount) if keep_alive else balances.Transfer(to, amount)
    options.send("balances", args, f"{format_amount(amount)} to {to_ss58(to)}", amount)


@command.command(name="transfer-all")
@tx_options
@click.option(
    "--to", "to", required=True, type=ACCOUNT, help="Send to this address, or a development account such as //Bob."
)
@click.option("--keep-alive", is_flag=True, help="Leave the existential deposit, so that the account is not removed.")
def transfer_all(options: TxOptions, to: bytes, keep_alive: bool) -> None:
    """Send the whole free balance to an account."""
    warn_if_unspendable(to)
    args = balances.TransferAll(to, keep_alive)
    options.send("balances", args, f"everything to {to_ss58(to)}")


@command.command()
@tx_options
@click.argument("text")
def remark(options: TxOptions, text: str) -> None:
    """Record TEXT on chain as a remark, which has no other effect."""
    options.send("system", system.Remark(text.encode()), "a remark")


def describe(outcome: Outcome) -> dict[str, Any]:
    """Render an outcome as JSON."""
    return {
        "ok": outcome.ok,
        "blockNumber": outcome.block_number,
        "blockHash": "0x" + outcome.block_hash.hex(),
        "index": outcome.index,
        "fee": str(outcome.fee),
        "error": None if outcome.error is None else _document(outcome.error),
        "events": [f"{pallet}.{name}" for pallet, name, _ in outcome.events],
    }


def _document(error: Failure) -> dict[str, str]:
    return {"pallet": error.pallet, "code": error.code, "message": error.message}
