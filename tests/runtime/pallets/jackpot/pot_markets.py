"""Markets at the stages where the jackpot's pot pays or receives."""

from __future__ import annotations

from typing import Any

from solvent.runtime.codec import replace
from solvent.runtime.market_parameters import DEV_MARKET
from solvent.runtime.pallets import balances, jackpot, proofs, tasks, treasury
from tests.runtime.market.market import SALT, SPEC, SUBMITTER, TOKEN, Market
from tests.support.chain import account

ALWAYS, NEVER = 1, 2**31
FULL = 10**12
LIGHT = replace(SPEC, checkpoint_interval=50, audits=1, verifiers=1, price_limit=10**8)


class FullPotMarket(Market):
    """A market with a full pot and one verifier for each proof, in its window. ``rarity`` decides about the error."""

    __test__ = False

    def __init__(self, rarity: int, pot: int = FULL, **changes: int) -> None:
        self.rarity = rarity
        spec = replace(SPEC, verifiers=1)
        super().__init__(spec=spec, forced_rarity=rarity, challenge_blocks=12, reveal_blocks=12, **changes)
        self.submit("//Alice", balances.Transfer(treasury.POT, pot))
        self.to_window()
        (self.verifier,) = self.auditors()
        self.jackpot = self.audit(self.verifier).jackpot

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"disputes": {"clock_blocks": 10}}

    def commit(self, who: str, witness: bytes, salt: bytes = SALT) -> None:
        self.submit(who, self.commitment(who, witness, salt))

    def commitment(self, who: str, witness: bytes, salt: bytes = SALT) -> jackpot.Commit:
        verifier = account(self.verifier)
        hidden = jackpot.commitment_of(self.task, verifier, witness, salt, account(who))
        return jackpot.Commit(self.task, verifier, hidden)

    def reveal(self, witness: bytes, leaf: int = 0) -> jackpot.Reveal:
        return jackpot.Reveal(self.task, account(self.verifier), witness, SALT, leaf)

    def to_revealing(self) -> None:
        while self.board.phase == "window":
            self.skip(1)
        assert self.board.phase == "revealing", "nobody has bet"

    def replayed(self, verifier: str) -> int:
        """What the replays are worth that the verifier's witness proves."""
        gas = proofs.witnessed_gas(self.spec, self.record.estimate, self.segments(verifier))
        return gas * self.spec.price_limit

    @property
    def truth(self) -> bytes:
        return self.true_witness(self.verifier)


class UnforcedPassMarket(Market):
    """Every verifier has sealed a pass, and knows that its error is not forced."""

    __test__ = False

    def __init__(self, spec: tasks.TaskSpec, spare: int = 0, solvers: int = 1) -> None:
        super().__init__(solvers, spec.verifiers + spare, spec, forced_rarity=2**31, challenge_blocks=8)
        self.submit("//Alice", balances.Transfer(treasury.POT, 5_000 * TOKEN))
        self.to_opened()
        self.author(*[(who, self.verdict(who)) for who in self.auditors("opened")])
        while self.auditors("sealed"):
            self.skip(1)
        self.due = sum(audit.jackpot for audit in self.board.audits) // DEV_MARKET.forced_rarity
        self.before = self.pot, self.owned(SUBMITTER)

    def other_parameters(self) -> dict[str, dict[str, Any]]:
        return {"disputes": {"clock_blocks": 6}}

    @property
    def pot(self) -> int:
        return balances.free(self.state, treasury.POT)

    def open_witnesses(self) -> None:
        self.author(*[(who, self.witness_to_open(who)) for who in self.auditors("called")])
