"""Jackpot pallet: bets on verifiers' witnesses, and rewards for finding forced errors.

A verifier backs its pass with a *witness*, and is sometimes forced to show a false one (`proofs.witness`). A
*whistleblower* that replays the segments and gets another witness *bets* on its own. The verifier must then *expose*
its secret, which shows whether the error was forced, and so which witness it *claims* to be true. A forced error pays
its finders a jackpot, and a false claim costs the verifier its stake. Without a bet, the verifier need not answer.
A private task has no jackpots. ``docs/design/incentives.md`` has the analysis.

**Start with** `proofs.witness`, then `calls` and `outcome`. `storage` has the records, and `passes` the disputes about
a verifier's pass. A parameter ``name`` is a task's id, and ``place`` is an index into `Board.audits`.

Storage
-------
`ROUNDS` holds a `Round` for each audit with bets: those bets, and the verifier's answer. The deadlines are in
`proofs.REVELATIONS`, and jackpots come from the account `treasury.POT`.

Calls
-----
==============  ========================  =============================================================
call            sender                    purpose
==============  ========================  =============================================================
`commit`        whistleblower             bet on a witness, in the challenge window
`expose`        verifier                  reveal its forcing secret, in the board's phase ``revealing``
`reveal`        whistleblower             open its bet, after the exposure
`contest_pass`  challenger of the solver  make a verifier defend its pass of the disputed segment
==============  ========================  =============================================================

States of a round
-----------------
They follow from the fields of `Round`. The hook decides all rounds of a board together, once every bet is revealed or
the time is over, and their disputes have ended.

=======  =======  ===================================================================================
from     to       when
=======  =======  ===================================================================================
(new)    betting  the first `commit`
betting  exposed  `expose`
betting  refuted  the verifier misses its deadline; it is slashed and replaced, and nobody earns
exposed  refuted  it has lost a dispute; it is slashed and replaced, and those who refuted it share
exposed  exposed  the error was forced, so the claim is new, and gets a challenge window of its own
exposed  stood    otherwise; those who found a forced error share the jackpot
any      cleared  the proof has ended, or the stake was unlocked; the remaining bets are refunded
=======  =======  ===================================================================================

=========================================================  ===========================================
a bet that                                                 result
=========================================================  ===========================================
differs from the claim                                     a dispute about one state behind the claim
equals it, and was made before a forced error was exposed  a share of the jackpot, if the claim stands
equals it otherwise                                        it forfeits as much as the audit pays
is not revealed in time                                    the same, unless the verifier is refuted
=========================================================  ===========================================
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.jackpot.calls import Commit, Expose, Reveal, bond_reason, commitment_of
from solvent.runtime.pallets.jackpot.outcome import process_rounds
from solvent.runtime.pallets.jackpot.passes import ContestPass
from solvent.runtime.pallets.jackpot.storage import (
    PALLET, ROUNDS, Round, RoundKey, Sealed, WitnessCommitted, WitnessExposed, WitnessForfeited, WitnessRefuted,
    WitnessRevealed, WitnessStood,
)
