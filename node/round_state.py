"""The state of the GRANDPA rounds, in the format of Substrate's ``grandpa_roundState``."""

from __future__ import annotations

from typing import Any

from solvent.chain.grandpa.round import Round
from solvent.chain.grandpa.view import View
from solvent.chain.grandpa.voter import GrandpaVoter
from solvent.runtime.crypto import to_ss58
from solvent.runtime.voters import VoterSet


def round_state(voter: GrandpaVoter, set_id: int) -> dict[str, Any]:
    """Return the voter's current round, and the background rounds that it still tracks."""
    rounds = sorted(voter.rounds.held(), key=lambda round_: round_.number)
    best = [round_ for round_ in rounds if round_.number == voter.round]
    others = [_round(round_, voter.voters) for round_ in rounds if round_.number != voter.round]
    return {"setId": set_id, "best": _round(best[0], voter.voters) if best else None, "background": others}


def _round(round_: Round, voters: VoterSet) -> dict[str, Any]:
    return {
        "round": round_.number,
        "totalWeight": voters.total,
        "thresholdWeight": voters.quorum,
        "prevotes": _stage(round_.prevotes, voters),
        "precommits": _stage(round_.precommits, voters),
    }


def _stage(view: View, voters: VoterSet) -> dict[str, Any]:
    missing = [to_ss58(authority.key) for authority in voters.authorities if not view.votes_of(authority.key)]
    return {"currentWeight": view.voted, "missing": missing}
