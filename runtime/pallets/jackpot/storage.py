"""The records, storage, events and errors of the jackpot pallet."""

from __future__ import annotations

from solvent.runtime.codec import U32, U63, AccountId, Hash, Record
from solvent.runtime.errors import DispatchError
from solvent.runtime.pallet import Pallet
from solvent.runtime.state import Map

PALLET = Pallet("jackpot")

MAXIMUM_COMMITMENTS = 16
"""The most unrevealed bets on one audit. `compute_fee` makes it expensive to fill them all."""


class RoundKey(Record):
    """The key of the audit that a round of bets is about."""

    task: Hash
    """The task's id."""
    attempt: U32
    """The task's attempt (`Task.attempt`), which tells its successive proofs apart."""
    place: U32
    """The audit's index in `Board.audits`."""


class Sealed(Record):
    """A bet: a whistleblower's commitment to the witness that its own replay gave."""

    account: AccountId
    """The whistleblower's account."""
    commitment: Hash
    """`commitment_of` that witness."""
    bond: U63
    """The units that are held for the bet."""
    block: U63
    """The block in which it was made. Only a bet before the exposure can win the jackpot."""


class Round(Record):
    """The bets on one audit's witness, and its verifier's answer."""

    exposed: U63
    """The block in which the verifier revealed its forcing secret; 0 before."""
    forced: bool
    """Whether the exposure showed a forced error. It is reset when ``claim`` is given a window of its own."""
    claim: bytes
    """The witness that the verifier claims to be true; empty before the exposure."""
    roots: tuple[Hash, ...]
    """The state roots that ``claim`` hashes, each of which can be disputed."""
    sealed: tuple[Sealed, ...]
    """The bets that are not yet revealed."""
    winners: tuple[AccountId, ...]
    """The accounts that found the forced error."""
    disputes: U32
    """The number of open disputes about ``claim``."""


EMPTY = Round(exposed=0, forced=False, claim=b"", roots=(), sealed=(), winners=(), disputes=0)
"""The round of an audit without bets."""

# --- storage

ROUNDS: Map[RoundKey, Round] = PALLET.map("rounds", RoundKey, Round)
"""Audit -> its round, from the first bet until the witness is decided or the proof has ended."""

# --- events


@PALLET.event
class WitnessCommitted(Record):
    """A whistleblower bet on a verifier's witness."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    account: AccountId
    """The whistleblower's account."""
    bond: U63
    """The units that are held for the bet."""
    fee: U63
    """The units that it paid besides, which are never refunded."""


@PALLET.event
class WitnessExposed(Record):
    """After a bet, a verifier revealed its forcing secret, which shows whether its witness was a forced error. The
    verifier must defend an unforced witness. After a forced error, it must instead defend the other witness that it had
    committed to, which gets a new challenge window."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    forced: bool
    """Whether the witness that it had opened was a forced error."""
    claim: Hash
    """The witness that it claims to be true."""


@PALLET.event
class WitnessRevealed(Record):
    """A whistleblower revealed its bet."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    account: AccountId
    """The whistleblower's account."""
    agrees: bool
    """Whether its witness equals the verifier's claim. If not, a dispute begins."""


@PALLET.event
class WitnessForfeited(Record):
    """A whistleblower lost ``bond``, because its bet found no new error, or was not revealed in time."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    account: AccountId
    """The whistleblower's account."""
    bond: U63
    """The units that it lost: to the jackpot pool or, in a private task, to the treasury."""


@PALLET.event
class WitnessStood(Record):
    """The bets on a verifier's witness are decided, and nobody refuted the verifier. If the witness was a forced error,
    the ``winners`` found it, and each received ``share`` from the pot."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    winners: tuple[AccountId, ...]
    """The accounts that found its forced error, if there was one."""
    share: U63
    """The units of the jackpot paid to each of them."""


@PALLET.event
class WitnessRefuted(Record):
    """A verifier was slashed over its witness."""

    task: Hash
    """The task's id."""
    verifier: AccountId
    """The verifier's account."""
    reason: str
    """Why: it did not answer the bets, or lost a dispute."""
    slashed: U63
    """The units that it lost."""
    challengers: tuple[AccountId, ...]
    """The winners of those disputes or, if it did not answer, the bettors."""
    share: U63
    """The units paid to each of them."""


# --- errors


@PALLET.error
class NotChallengeable(DispatchError):
    """The verifier has no witness or pass that can be challenged now."""


@PALLET.error
class NotRevealing(DispatchError):
    """The reveal phase has not begun, or is over."""


@PALLET.error
class RoleConflict(DispatchError):
    """A task's submitter, solver and verifiers cannot bet on its witnesses."""


@PALLET.error
class AlreadyCommitted(DispatchError):
    """This account has already challenged the audit."""


@PALLET.error
class RoundFull(DispatchError):
    """The audit already has the maximum number of bets."""


@PALLET.error
class WrongOpening(DispatchError):
    """The revealed values do not match the commitment, or the two witnesses are equal."""


@PALLET.error
class NotExposedYet(DispatchError):
    """The verifier has not opened its secret: wait for it, or for its time to end."""


@PALLET.error
class UnknownLeaf(DispatchError):
    """The witness has no such leaf."""
