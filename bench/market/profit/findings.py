"""What the exploit search can find, and the outcome of one of its games.

- An honest party is harmed if it loses over `SLACK` beyond the fees of its own calls (`fees`), its work is unpaid, or
  it pays more than its task's price.
- Demands cost too much if a verifier of a full audit spends over `SLACK` more on them than the manual states, and makes
  more than one for each share.
- The coalition gains if its mean gain beyond pay for work is four standard errors above `SLACK`, on fresh seeds. That
  takes 20 games with a gain or loss, or 6 of 120. A rare, large loss that no game drew can mislead this test.
- Draws and an estimate's odds get a sequential test that is wrong at most once in a million (`draws`). A solver may be
  drawn at twice its share, and ``dev`` is exempt.
- A false segment pays if it gains on average at the estimate's own chance, stake and value (`promises`).
- A promised stake is kept if a caught solver loses less than the estimate named, or wins back over half of it.
- The coalition wins too many seats if it has fewer votes per seat than the honest candidates that lost.
- An honest call fails if the chain refuses it in two consecutive blocks that are not full.
- A dispute cannot be decided if, on a fork, the timeout of either party fails or gives no verdict.
- A private task becomes public if others learn its samples or weights, in a game with accidents (`leaks`).

Invariants, deadlines and the last two tests are checked after every block with a call or an event, other than free
renewals. Gains and odds are not tested in games without a plan (`mixed_play`), where the coalition's stake is
arbitrary, or with `accidents`. Games with accidents check the invariants only at their end, and neither deadlines nor
forks.

`presence_checks` has the tests of lapses, renewals and replacements, which every game gets.

Four findings are known: the fees of bets against verifiers that then fall silent, the fee for cancelling a task whose
solver was just drawn, a replaced verifier that has over a week for a move in a second dispute, and the unpaid audit of
a task whose submitter keeps it from settling. Each kind of finding is reported once for each cause, so the first can
hide later ones.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.bench.market.profit.draws import Draw
from solvent.runtime.parameters import TOKEN

SLACK = TOKEN // 10
"""Less than this is no gain and no loss: holders' pay and the fees of bets are below it."""

POORER = "an honest worker is poorer"
UNPAID = "honest work is not paid"
OVERPAYS = "a submitter pays more than the price"
KEEPS_STAKE = "a caught solver keeps the promised stake"
UNDETERRED = "a false segment pays at the stated odds"
UNRECORDED = "the pool of a draw is not recorded"
SEATED = "a coalition wins too many seats"
CRASH = "a player crashes"
ENDLESS = "never ends"
DEFECT = "the runtime has a defect"
REFUSED = "an honest party's call fails"
LATE = "a deadline exceeds its bound"
UNDECIDABLE = "a dispute cannot be decided"
LEAK = "a private task becomes public"
OUSTED = "an online worker counts as absent"
HASTY = "an absent worker is removed too soon"
FREE_CALLS = "free calls exceed their bound"
STEPS_IN = "a worker can step into a draw"
OVERSTATED = "a pool's record counts absent verifiers"

RICHER = "a coalition earns by it"
DRAWN = "a coalition is drawn too often"
NARROW = "the pool is narrower than stated"
ESCAPED = "false proofs pass more often than stated"
BY_CHANCE = (RICHER, DRAWN, NARROW, ESCAPED)
"""The kinds that luck can imitate in one game."""


class Fault(NamedTuple):
    """What should not have happened. ``who`` is the role concerned, or where a gain came from; ``amount`` is units."""

    kind: str
    who: str
    amount: int = 0
    detail: str = ""


class GameResult(NamedTuple):
    """The result of a game.

    ``faults`` need no statistics. ``gain`` is what the coalition has beyond the pay for its work, without jackpots, and
    ``source`` who lost most. Of the audits of its own tasks, ``jackpots`` is the expected value of the forced errors,
    ``offered`` what the actual ones offered, and ``collected`` what members got of that.
    """

    faults: tuple[Fault, ...]
    gain: int = 0
    source: str = ""
    jackpots: int = 0
    offered: int = 0
    collected: int = 0
    draws: tuple[Draw, ...] = ()
