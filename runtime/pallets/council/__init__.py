"""Council pallet: an elected body that starts referenda and approves treasury payments.

A *ballot* names up to sixteen accounts, and splits the tokens that it locks equally among them. At the end of a term
the candidates with the most support take the seats, if they have `least_support`. The next ones are the *runners-up*,
who fill vacancies. Tokens that counted in an election stay locked for the term.

Storage:

- The council: `MEMBERS`, `SEATS`, `RUNNERS_UP` and `TERM_END`.
- Its election: `CANDIDATES`, `BALLOTS`, each ballot's `FIRST_ELECTION`, and the `SUPPORT` that they add up to.
- Open `MOTIONS`, numbered by `MOTION_COUNT`, and their deadlines (`DUES`).

Calls:

- Anybody may `stand` as a candidate, `retire`, or cast a ballot with `elect`.
- A member proposes a motion with `move`, and votes on one with `speak`.

A motion starts a referendum, or approves or rejects a payment. It ends when its result is certain, all members have
voted, or its time is over::

    carried        it had enough ayes, and its action was executed
    an error code  it had enough ayes, but its action failed
    dropped        it had too few ayes, or was displaced from a full list

Start at `elections.hold_election`, then read `motions`. `storage` has the declarations.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.council.elections import (
    Elect, Retire, Stand, least_support, rank, support_of, was_counted, weight_per_name,
)
from solvent.runtime.pallets.council.motions import Move, Speak, needed_ayes
from solvent.runtime.pallets.council.storage import (
    BALLOTS, CANDIDATES, MAXIMUM_NAMES, MEMBERS, MOTIONS, PALLET, RUNNERS_UP, SEATS, SUPPORT, TERM_END, Action,
    ApprovePayment, Ballot, Motion, PutToVote, RejectPayment,
)
