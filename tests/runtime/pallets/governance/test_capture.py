"""Neither a late ballot nor a small group captures the council, and a captured council cannot empty the treasury."""

from __future__ import annotations

import pytest

from solvent.chain.rules import rules_of_block
from solvent.runtime.codec import Record, decode, encode, replace
from solvent.runtime.executive import upgrade
from solvent.runtime.genesis import build_genesis, parse_genesis
from solvent.runtime.governance_parameters import LIVE
from solvent.runtime.pallets import balances, council, democracy, governance, payments, system, treasury
from solvent.runtime.pallets.council import ApprovePayment, Elect, Move, PutToVote, RejectPayment, Retire, Speak, Stand
from solvent.runtime.pallets.council.storage import MAXIMUM_MOTIONS, MOTION_COUNT, CouncilElected, MotionEnded
from solvent.runtime.pallets.democracy.storage import ReferendumBegan, ReferendumEnded
from solvent.runtime.pallets.payments import MAXIMUM_REQUESTS, Ask, Part, Pay, RequestEnded, Withdraw
from solvent.runtime.parameters import TOKEN
from solvent.runtime.releases.archives import import_sealed
from tests.runtime.pallets.governance.governance_chain import LOWER_FEE, PEOPLE, GovernanceChain, shorten_periods
from tests.support.chain import GENESIS_FILE, CountedChain, account

COUNCIL = PEOPLE[:3]
MEMBERS = [f"//Member{number}" for number in range(LIVE.seats)]
PUPPETS = [f"//Puppet{number}" for number in range(8)]
MALLORY = "//Mallory"


class MainnetGovernanceChain(GovernanceChain):
    """Mainnet's seats and deposits, with short periods. Thirteen members have 5,000 tokens of support each."""

    def __init__(self) -> None:
        tokens = {MALLORY: 50_000, **dict.fromkeys(MEMBERS + PUPPETS, 5_010)}
        CountedChain.__init__(self, balances={suri: amount * TOKEN for suri, amount in tokens.items()})
        shorten_periods(self, seats=LIVE.seats, candidacy_lock=LIVE.candidacy_lock, motion_blocks=50)
        self.author(*[(one, call) for one in MEMBERS for call in (Stand(), ballot(5_000, one))])
        assert len(self.until(CouncilElected).members) == LIVE.seats


def ballot(tokens: int, *names: str) -> Elect:
    return Elect(tuple(map(account, names)), tokens * TOKEN)


def request(*tokens: int, every: int = 0) -> Ask:
    return Ask(Pay(account("//Eve"), tuple(Part(one * TOKEN, every * place) for place, one in enumerate(tokens)), "it"))


def locked(chain: GovernanceChain, suri: str) -> int:
    return balances.held(chain.state, account(suri), governance.REASON)


def approve(chain: GovernanceChain, number: int) -> list[str]:
    """Two of three members approve a request; returns the error codes of their calls."""
    votes = (("//Alice", Move(ApprovePayment(number))), ("//Bob", Speak(MOTION_COUNT.get(chain.state), True)))
    return [receipt.error.code for receipt in chain.author(*votes) if not receipt.ok]


@pytest.fixture
def chain() -> GovernanceChain:
    """A council of three, and a treasury of 2,000 tokens with a spend period of 25 blocks."""
    chain = GovernanceChain(spend_blocks=25, term_blocks=100)
    chain.author(*[(one, call) for one in COUNCIL for call in (Stand(), ballot(100, one))])
    chain.until(CouncilElected)
    chain.author(*[(suri, balances.Transfer(treasury.ACCOUNT, 500 * TOKEN)) for suri in PEOPLE[2:]])
    return chain


# --- elections


@pytest.mark.parametrize(
    ("ballots", "seats"),
    [
        ([(MALLORY, ballot(5_001, *PUPPETS))], 0),
        ([(one, ballot(626, *PUPPETS)) for one in PUPPETS], 0),
        ([(MALLORY, ballot(5_001, PUPPETS[0]))], 1),
        ([(MALLORY, ballot(39_999, *PUPPETS))], 0),
        ([(MALLORY, ballot(40_001, *PUPPETS))], 8),
    ],
)
def test_each_seat_costs_a_late_ballot_as_much_as_the_weakest_member_has(
    ballots: list[tuple[str, Elect]], seats: int
) -> None:
    city = MainnetGovernanceChain()
    city.skip(council.TERM_END.get(city.state) - city.clock - 2)
    assert all(receipt.ok for receipt in city.author(*[(one, Stand()) for one in PUPPETS], *ballots))
    elected = city.until(CouncilElected, blocks=1)
    assert sum(account(one) in elected.members for one in PUPPETS) == seats


@pytest.mark.parametrize("change", [ballot(0), ballot(1, "//Eve")], ids=["withdrawn", "reduced"])
def test_a_counted_ballot_stays_locked_for_the_term(change: Elect) -> None:
    chain = GovernanceChain()
    chain.author(("//Eve", Stand()), ("//Dave", ballot(900, "//Eve")))
    until = chain.until(CouncilElected).until
    chain.author(("//Dave", change), ("//Dave", change), ("//Dave", democracy.Unlock()))
    chain.reject("//Dave", balances.Transfer(account("//Bob"), 200 * TOKEN), "InsufficientBalance")
    chain.skip(until - chain.clock - 2)
    chain.submit("//Dave", democracy.Unlock())
    assert locked(chain, "//Dave") == 900 * TOKEN
    chain.submit("//Dave", democracy.Unlock())
    assert (chain.clock, locked(chain, "//Dave")) == (until, change.amount)


def test_a_ballot_that_moves_after_the_election_wins_no_second_seat() -> None:
    chain = GovernanceChain()
    chain.author(*[(suri, Stand()) for suri in PEOPLE[:5]], ("//Ferdie", ballot(5, "//Dave")))
    chain.author(*[(suri, ballot(100, suri)) for suri in COUNCIL])
    chain.until(CouncilElected)
    chain.author(("//Alice", ballot(100, "//Eve")), ("//Bob", Retire()))
    assert set(council.MEMBERS.get(chain.state)) == set(map(account, ("//Alice", "//Charlie", "//Dave")))


def test_ballots_and_motions_of_version_2_follow_the_new_rules_after_the_upgrade() -> None:
    chain, state = GovernanceChain(), build_genesis(parse_genesis(GENESIS_FILE.read_text()))
    rules_of_block(state, 1, {2: 1})
    ctx = import_sealed(2, "pallet").Context(state, 0, 0, bytes(32), bytes(32))
    pallets = import_sealed(2, "registry").BY_NAME

    def call(suri: str, pallet: str, name: str, args: Record) -> None:
        definition = pallets[pallet].calls[name]
        definition.handler(ctx, account(suri), decode(encode(args), definition.arguments))

    for suri in PEOPLE[:4]:
        call(suri, "council", "stand", Stand())
    call("//Eve", "council", "elect", ballot(90, *COUNCIL))
    call("//Ferdie", "council", "elect", ballot(40, "//Alice", "//Dave"))
    council.TERM_END.put(state, 0)
    import_sealed(2, "pallets.council.elections").hold_election(ctx)
    call("//Eve", "payments", "ask", request(500))
    call("//Alice", "council", "move", Move(ApprovePayment(0)))
    assert council.support_of(state, account("//Alice")) == 130 * TOKEN
    council.TERM_END.put(state, 5)
    upgrade(state)
    chain.backend.apply(dict.fromkeys(chain.backend.entries) | state.changes())
    chain.issuance = 0
    chain.check()

    assert [council.support_of(chain.state, account(one)) // TOKEN for one in PEOPLE[:4]] == [50, 30, 30, 20]
    assert council.RUNNERS_UP.get(chain.state) == (account("//Dave"),)
    refused, _, _ = chain.author(("//Eve", Withdraw(0)), ("//Bob", Speak(0, True)), ("//Ferdie", ballot(0)))
    assert (refused.error.code, [one.how for one in chain.events(MotionEnded)]) == ("UnderMotion", ["OverBudget"])
    assert locked(chain, "//Ferdie") == 0, "it was cast without a lock, and no election has counted it since"
    chain.until(CouncilElected)
    chain.submit("//Eve", ballot(0))
    assert locked(chain, "//Eve") == 90 * TOKEN


# --- the council's budget


@pytest.mark.parametrize("asked", [request(101), request(*[10] * 11, every=1_000)], ids=["whole", "instalments"])
def test_the_council_approves_no_more_than_a_twentieth_of_the_treasury(chain: GovernanceChain, asked: Ask) -> None:
    chain.author(("//Eve", asked), ("//Eve", request(100)))
    assert approve(chain, 0)[0] == "OverBudget"
    assert not approve(chain, 1)
    assert chain.until(payments.PartPaid).amount == 100 * TOKEN


def test_many_requests_share_one_budget_until_the_next_spend_period(chain: GovernanceChain) -> None:
    chain.author(*[("//Eve", request(40))] * 4)
    chain.author(*[("//Alice", Move(ApprovePayment(number))) for number in range(4)])
    chain.author(*[("//Bob", Speak(number, True)) for number in range(4)])
    assert [one.how for one in chain.events(MotionEnded)] == ["carried", "carried", "OverBudget", "OverBudget"]
    chain.skip(23 - chain.clock)
    assert approve(chain, 2)[0] == "OverBudget"
    assert not approve(chain, 2)
    assert payments.SPENDING.get(chain.state) == payments.Spending(50, 40 * TOKEN)


def test_a_shorter_spend_period_does_not_renew_the_budget_early(chain: GovernanceChain) -> None:
    chain.author(("//Eve", request(100)), ("//Eve", request(1)))
    assert not approve(chain, 0)
    state = chain.state
    governance.FIGURES.put(state, replace(chain.figures, spend_blocks=1))
    chain.backend.apply(state.changes())
    chain.skip(2)
    assert approve(chain, 1)[0] == "OverBudget"


@pytest.mark.parametrize(
    "decision",
    [request(1_900).payment, democracy.SetParameters("governance", (governance.Change("spend_blocks", 8),))],
    ids=["payment", "spend period"],
)
def test_a_unanimous_council_needs_voters_to_get_around_its_budget(
    chain: GovernanceChain, decision: democracy.Decision
) -> None:
    chain.reject("//Alice", Move(PutToVote(decision, True)), "NotUrgent")
    chain.author(
        ("//Alice", Move(PutToVote(decision, False))), ("//Bob", Speak(0, True)), ("//Charlie", Speak(0, True))
    )
    (began,) = chain.events(ReferendumBegan)
    assert (began.threshold, began.end - chain.clock) == (democracy.APPROVE, chain.figures.voting_blocks)
    chain.author(
        ("//Eve", democracy.Vote(0, False, 1, 100 * TOKEN)), ("//Dave", democracy.Vote(0, True, 6, 17 * TOKEN))
    )
    assert not chain.until(ReferendumEnded).carried


def test_a_referendum_pays_more_and_leaves_the_budget_alone(chain: GovernanceChain) -> None:
    chain.vote("//Dave", 5, number=chain.put_to_vote(request(1_000).payment))
    chain.until(payments.PaymentApproved)
    assert payments.council_budget(chain.state, system.CLOCK.get(chain.state)) // TOKEN == 100
    assert chain.until(payments.PartPaid).amount == 1_000 * TOKEN


# --- full lists


def test_a_request_is_not_withdrawn_before_the_deciding_vote(chain: GovernanceChain) -> None:
    chain.author(("//Eve", request(20)), ("//Alice", Move(RejectPayment(0))))
    refused, _ = chain.author(("//Eve", Withdraw(0)), ("//Bob", Speak(0, True)))
    assert (refused.error.code, [one.how for one in chain.events(RequestEnded)]) == ("UnderMotion", ["rejected"])


def test_a_request_can_be_withdrawn_once_its_last_motion_has_ended(chain: GovernanceChain) -> None:
    chain.author(("//Eve", request(20)), ("//Alice", Move(RejectPayment(0))), ("//Bob", Move(ApprovePayment(0))))
    chain.author(("//Bob", Speak(0, False)), ("//Charlie", Speak(0, False)))
    chain.reject("//Eve", Withdraw(0), "UnderMotion")
    chain.until(MotionEnded)
    chain.submit("//Eve", Withdraw(0))


def test_the_smallest_bond_is_evicted_from_a_full_list_unless_a_motion_names_it(chain: GovernanceChain) -> None:
    chain.author(("//Eve", request(20)), ("//Eve", request(30)), *[("//Eve", request(40))] * (MAXIMUM_REQUESTS - 2))
    chain.submit("//Alice", Move(RejectPayment(0)))
    chain.reject("//Dave", request(30), "TooManyRequests")
    chain.submit("//Dave", request(31))
    assert chain.events(RequestEnded) == [RequestEnded(1, "displaced", 30 * TOKEN // 20)]
    assert balances.held(chain.state, account("//Eve"), payments.bond_reason(1)) == 0
    assert len(payments.WAITING.get(chain.state)) == MAXIMUM_REQUESTS


def test_four_members_who_fill_the_list_of_motions_do_not_block_the_others() -> None:
    city, motion = MainnetGovernanceChain(), Move(PutToVote(LOWER_FEE, False))
    assert all(receipt.ok for receipt in city.author(*[(one, motion) for one in MEMBERS[:4]] * 4))
    city.submit(MEMBERS[4], motion)
    assert [(one.motion, one.how) for one in city.events(MotionEnded)] == [(MAXIMUM_MOTIONS - 1, "dropped")]
    city.reject(MEMBERS[3], motion, "TooManyMotions")
    city.submit(MEMBERS[0], Retire())
    city.submit(MEMBERS[3], motion)
    assert [one.motion for one in city.events(MotionEnded)] == [12], "a former member's motion goes first"
