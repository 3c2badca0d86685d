"""Democracy pallet: public proposals, referenda, and conviction voting.

In each launch period the best-backed proposal becomes a referendum; the `council` can start others. A vote counts the
tokens that it locks, multiplied by its *conviction*, which keeps them locked afterwards if the vote wins. A delegate
votes with its own and the delegated tokens. Delegation is not transitive, and nobody can start delegating to an account
that delegates, so there are no cycles.

Storage:

- `PROPOSALS`, numbered by `PROPOSAL_COUNT` and listed in `WAITING`, and the time of the `NEXT_LAUNCH`.
- `REFERENDA`, from `OLDEST` up to `REFERENDUM_COUNT`, those that are `RUNNING`, and their deadlines (`DUES`).
- `FIRST_WITH_QUORUM`: the first referendum that needs the quorum.
- `VOTERS`: each account's votes and delegation.

Calls:

- `propose` queues a decision with a deposit, and `back` seconds it with the same amount.
- `vote` casts a vote, and `take_back` removes it.
- `delegate` and `end_delegation` start and end a delegation.
- `unlock` releases tokens whose locks have expired.

The statuses of a referendum::

    voting          -> passed     the voting period ends, and the tally meets the quorum and the threshold
    voting          -> rejected   the voting period ends, and it does not
    passed          -> enacted    the enactment delay ends
    passed          -> failed     the enactment delay ends, but the decision is no longer valid
    voting, passed  -> cancelled  another referendum cancels it

Start at `decisions` for what can be decided, then read `hooks`. `storage` has the declarations, and `calls` the calls.
`referenda` starts and ends votes, `votes` counts and locks tokens, `threshold` decides the result, `effects` enacts it,
and `pruning` deletes old referenda.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.democracy.calls import Back, Delegate, EndDelegation, Propose, TakeBack, Unlock, Vote
from solvent.runtime.pallets.democracy.decisions import CancelReferendum, Decision, ScheduleRules, SetParameters
from solvent.runtime.pallets.democracy.effects import changed_group, group_of, require_possible
from solvent.runtime.pallets.democracy.hooks import total_deposit, proposal_reason, ranked_proposals
from solvent.runtime.pallets.democracy.pruning import OLDEST, forget_referendum
from solvent.runtime.pallets.democracy.referenda import begin_referendum, is_passing, quorum_of
from solvent.runtime.pallets.democracy.storage import (
    CANCELLED, CARRIED, ENACTED, FAILED, NEXT_LAUNCH, NOBODY, PALLET, PROPOSALS, REFERENDA, REFERENDUM_COUNT, RUNNING,
    VOTERS, WAITING, Cast, Proposal, Referendum, ReferendumStatus, Voter,
)
from solvent.runtime.pallets.democracy.threshold import (
    APPROVE, CONVICTIONS, MAJORITY, OBJECT, PERIODS, TENTHS, count, is_carried, needed_share,
)
from solvent.runtime.pallets.democracy.votes import free_from, voter_of
