"""Democracy pallet: public proposals, referenda, and conviction voting.

`decisions` lists what a referendum may decide, and `effects` enacts it. `threshold` tallies, `referenda` starts and
ends referenda, and `votes` handles votes, delegations and their locks. `hooks` has the hooks, `calls` the calls, and
`storage` defines the terms.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.democracy.calls import Back, Delegate, EndDelegation, Propose, TakeBack, Unlock, Vote
from solvent.runtime.pallets.democracy.decisions import CancelReferendum, Decision, ScheduleRules, SetParameters
from solvent.runtime.pallets.democracy.effects import changed_group, group_of, require_possible
from solvent.runtime.pallets.democracy.hooks import money_behind, proposal_reason, ranked_proposals
from solvent.runtime.pallets.democracy.pruning import OLDEST, forget_referendum
from solvent.runtime.pallets.democracy.referenda import begin_referendum
from solvent.runtime.pallets.democracy.storage import (
    CANCELLED, CARRIED, ENACTED, FAILED, NEXT_LAUNCH, NOBODY, PALLET, PROPOSALS, REFERENDA, REFERENDUM_COUNT, RUNNING,
    VOTERS, WAITING, Cast, Proposal, Referendum, ReferendumStatus, Voter,
)
from solvent.runtime.pallets.democracy.threshold import (
    APPROVE, CONVICTIONS, MAJORITY, OBJECT, PERIODS, TENTHS, count, is_carried, needed_share,
)
from solvent.runtime.pallets.democracy.votes import free_from, voter_of
