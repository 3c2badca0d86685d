"""``governance_*``: proposals, referenda, the council and the treasury."""

from __future__ import annotations

from solvent.rpc.answers.basic_types import PageJson
from solvent.rpc.answers.governance import (
    BoundJson,
    CouncilJson,
    DecisionJson,
    DuePartJson,
    GovernanceJson,
    IncomeSpanJson,
    ProposalJson,
    ReferendumJson,
    TreasuryJson,
    VoterJson,
)
from solvent.rpc.errors import InvalidParameter
from solvent.rpc.node_view import NodeView
from solvent.rpc.param_types import ACCOUNT, HEX, NUMBER
from solvent.rpc.table import MethodTable
from solvent.rpc.views.decisions import render_bound, render_decision
from solvent.rpc.views.pages import CURSOR, LIMIT, page_of, require_index
from solvent.rpc.views.votes import (
    is_winning,
    render_motion,
    render_payment,
    render_proposal,
    render_referendum,
    render_request,
)
from solvent.runtime.codec import decode, replace
from solvent.runtime.crypto import to_ss58
from solvent.runtime.errors import CodecError
from solvent.runtime.pallets import balances, council, democracy, governance, payments, system, treasury
from solvent.runtime.pallets.council import Ballot
from solvent.runtime.state import State

TABLE = MethodTable()
SHOWN_PAYMENTS = 100
SPANS = 50


def _is_version_4(state: State) -> bool:
    """Return whether ballots are split, bonds vote, and the council has a budget."""
    return system.RUNTIME_VERSION.get(state) >= 4


@TABLE.method("governance_status")
def status(node: NodeView) -> GovernanceJson:
    """Return whether governance is active, the next referendum's start, and the clock that times it."""
    state = node.ledger.state()
    return {
        "isPossible": system.RUNTIME_VERSION.get(state) > system.FIRST_RULES,
        "clock": str(system.CLOCK.get(state)),
        "blockMilliseconds": system.parameters(state).block.slot_milliseconds,
        "nextLaunch": str(democracy.NEXT_LAUNCH.get(state)),
        "electorate": str(balances.ISSUANCE.get(state)),
        "proposals": len(democracy.WAITING.get(state)),
        "running": list(democracy.RUNNING.get(state)),
        "referenda": democracy.REFERENDUM_COUNT.get(state),
    }


@TABLE.method("governance_parameters")
def parameters(node: NodeView) -> list[BoundJson]:
    """List the parameters that a referendum can change, with their current values and bounds."""
    state = node.ledger.state()
    return [render_bound(state, bound) for bound in governance.bounds_for(system.parameters(state).preset)]


@TABLE.method("governance_preview", decision=HEX)
def preview(node: NodeView, decision: bytes) -> DecisionJson:
    """Describe what an encoded decision would change, and why it cannot be enacted if it cannot."""
    try:
        return render_decision(node.ledger.state(), decode(decision, democracy.Decision))
    except CodecError as error:
        raise InvalidParameter("decision", str(error)) from None


@TABLE.method("governance_proposals")
def proposals(node: NodeView) -> list[ProposalJson]:
    """List the public proposals that wait for a referendum. The first one is next."""
    state = node.ledger.state()
    return [render_proposal(state, number, proposal) for number, proposal in democracy.ranked_proposals(state)]


@TABLE.method("governance_referenda", limit=LIMIT, cursor=CURSOR)
def referenda(node: NodeView, limit: int | None, cursor: bytes | None) -> PageJson[ReferendumJson]:
    """List open referenda and those of the last year, newest first."""
    state = node.ledger.state()
    last = int.from_bytes(cursor, "big") if cursor else democracy.REFERENDUM_COUNT.get(state)
    numbered = (
        (number.to_bytes(8, "big"), (number, referendum))
        for number in range(min(last, democracy.REFERENDUM_COUNT.get(state)) - 1, democracy.OLDEST.get(state) - 1, -1)
        if (referendum := democracy.REFERENDA.get(state, number)) is not None
    )
    return page_of(numbered, limit, lambda pair: render_referendum(state, *pair))


@TABLE.method("governance_referendum", number=NUMBER)
def referendum(node: NodeView, number: int) -> ReferendumJson | None:
    """Return a referendum by number, or null if there is none."""
    state = node.ledger.state()
    record = democracy.REFERENDA.get(state, number)
    return None if record is None else render_referendum(state, number, record)


@TABLE.method("governance_council")
def members(node: NodeView) -> CouncilJson:
    """Return the council's members, candidates and open motions."""
    state = node.ledger.state()
    seated, standing = council.MEMBERS.get(state), council.CANDIDATES.get(state)
    others = council.rank(state, [account for account in standing if account not in seated])
    supported = (account for account in others if council.support_of(state, account))
    return {
        "seats": council.SEATS.get(state),
        "leastSupport": str(council.least_support(state)),
        "termEnd": str(council.TERM_END.get(state)),
        "accounts": [
            {
                "account": to_ss58(account),
                "support": str(council.support_of(state, account)),
                "isMember": account in seated,
                "isCandidate": account in standing,
            }
            for account in (*council.rank(state, list(seated)), *others)
        ],
        "runnersUp": list(map(to_ss58, council.RUNNERS_UP.get(state) if _is_version_4(state) else supported)),
        "motions": [
            render_motion(state, *item) for item in sorted(council.MOTIONS.items(state), key=lambda item: item[0])
        ],
    }


@TABLE.method("governance_treasury")
def treasury_(node: NodeView) -> TreasuryJson:
    """Return the treasury's balance, requests, and past and scheduled payments."""
    state = node.ledger.state()
    requests = [(number, payments.require_request(state, number)) for number in payments.WAITING.get(state)]
    shown = [render_request(*item) for item in requests] + [
        render_payment(*item) for item in payments.PAYMENTS.items(state)
    ]
    shown.sort(key=lambda item: item["number"], reverse=True)
    due, clock = _due_instalments(state), system.CLOCK.get(state)
    return {
        "account": to_ss58(treasury.ACCOUNT),
        "balance": str(balances.spendable(state, treasury.ACCOUNT)),
        "owed": str(sum(int(instalment["amount"]) for instalment in due)),
        "nextPayment": str(payments.next_payout_height(state, clock + 1)),
        "councilBudget": str(payments.council_budget(state, clock)) if _is_version_4(state) else None,
        "payments": shown[:SHOWN_PAYMENTS],
        "due": due[:SHOWN_PAYMENTS],
    }


def _due_instalments(state: State) -> list[DuePartJson]:
    """List the instalments that the treasury owes, the earliest first."""
    instalments = list[DuePartJson]()
    for height, due in sorted(payments.DUES.pending(state), key=lambda item: (item[0], item[1].payment, item[1].part)):
        payment = payments.PAYMENTS.get(state, due.payment)
        if payment is not None:
            pay = payment.payment
            instalments.append(
                {
                    "payment": due.payment,
                    "height": str(height),
                    "to": to_ss58(pay.to),
                    "amount": str(pay.parts[due.part].amount),
                    "purpose": pay.purpose,
                    "missed": due.missed,
                }
            )
    return instalments


@TABLE.method("governance_income", limit=LIMIT)
def income(node: NodeView, limit: int | None) -> list[IncomeSpanJson]:
    """Return the treasury's income and payments over all indexed blocks, oldest first, in about ``limit`` (default 50)
    equal spans."""
    indexes = require_index(node)
    first, last = max(indexes.cursor.first, 1), indexes.cursor.number
    if last < first:
        return []
    size = _round_up(-(-(last - first + 1) // (limit or SPANS)))
    spans, before = list[IncomeSpanJson](), indexes.purse(first - 1)
    for begin in range(first - first % size, last + 1, size):
        end = min(begin + size - 1, last)
        after = indexes.purse(end)
        spans.append(
            {
                "first": hex(max(begin, first)),
                "last": hex(end),
                "fees": str(after.fees - before.fees),
                "tasks": str(after.tasks - before.tasks),
                "others": str(after.others - before.others),
                "paid": str(after.paid - before.paid),
            }
        )
        before = after
    return spans


def _round_up(blocks: int) -> int:
    """Round up to 1, 2 or 5 times a power of ten, so that spans keep their borders as the chain grows."""
    power: int = 10 ** (len(str(blocks)) - 1)
    return next(power * factor for factor in (1, 2, 5, 10) if power * factor >= blocks)


@TABLE.method("governance_voter", account=ACCOUNT)
def voter(node: NodeView, account: bytes) -> VoterJson:
    """Return an account's votes, delegation, council ballot and locks."""
    state = node.ledger.state()
    record, ballot = democracy.voter_of(state, account), council.BALLOTS.get(state, account) or Ballot((), 0)
    bonded = balances.pledgeable(state, account) if _is_version_4(state) else 0
    return {
        "account": to_ss58(account),
        "usable": str(balances.spendable(state, account) + balances.held(state, account, governance.REASON) + bonded),
        "held": str(governance.backing(state, account)),
        "locks": [
            {"purpose": lock.purpose, "amount": str(lock.amount), "until": str(lock.until) if lock.until else None}
            for lock in governance.locks_of(state, account)
        ],
        "votes": [
            {
                "referendum": vote.referendum,
                "aye": vote.aye,
                "conviction": vote.conviction,
                "amount": str(vote.amount),
                "free": str(_free_from(state, vote)),
            }
            for vote in record.votes
        ],
        "delegate": to_ss58(record.delegate) if record.delegate else None,
        "delegated": str(record.amount),
        "conviction": record.conviction,
        "trusted": str(sum(record.trusted)),
        "ballot": [to_ss58(name) for name in ballot.names],
        "ballotAmount": str(council.weight_per_name(ballot) if _is_version_4(state) else ballot.amount),
        "ballotTotal": str(ballot.amount),
        "ballotFree": str(council.TERM_END.get(state)) if council.was_counted(state, account) else None,
        "pledged": str(balances.pledged(state, account)),
    }


def _free_from(state: State, vote: democracy.Cast) -> int:
    """Return when a vote's tokens unlock. For a running referendum, assume that it ends as it stands."""
    record = democracy.REFERENDA.get(state, vote.referendum)
    if record is None:
        return 0  # forgotten, with all that its votes had locked
    if record.status == democracy.ReferendumStatus.VOTING:
        wins = is_winning(state, vote.referendum, record)
        word = democracy.ReferendumStatus.PASSED if wins else democracy.ReferendumStatus.REJECTED
        record = replace(record, status=str(word))
    return democracy.free_from(record, vote)
