"""Groups of workers, and private tasks: who is drawn, who may challenge, and who may continue one."""

from __future__ import annotations

import pytest

from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import balances, disputes, groups, jackpot, tasks, treasury, workers
from solvent.runtime.pallets.blobs import Item
from solvent.runtime.pallets.groups.storage import BOX_BYTES, DEPOSIT, KEY_BYTES, MAXIMUM_KEYS, START_BLOBS
from solvent.runtime.pallets.tasks import storage
from tests.runtime.market.market import FALSE, SALT, SUBMITTER, TOKEN, WHISTLEBLOWERS, Market, with_salt
from tests.runtime.pallets.private_market import BOX, CHOSEN, OWNER, PrivateMarket, keys_for
from tests.support.chain import account

GROUP = "hospitals"


def test_an_owner_manages_the_allowlist_that_workers_ask_to_join() -> None:
    market, before = Market(), {}
    for who in ("//Solver0", "//Solver1", OWNER):
        before[who] = balances.account(market.state, account(who)).held
    market.submit(OWNER, groups.Create(GROUP))
    market.reject("//Solver0", groups.Create(GROUP), "GroupExists")
    for name in ("", "-a", "Hospitals", "a b", "a" * 33, "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY"):
        market.reject(OWNER, groups.Create(name), "BadGroupName")
    market.reject("//Solver0", groups.Ask("nobody"), "UnknownGroup")
    market.submit("//Solver0", groups.Ask(GROUP))
    market.reject("//Solver0", groups.Ask(GROUP), "AlreadyMember")
    market.reject("//Solver0", groups.Admit(GROUP, account("//Solver0")), "NotTheOwner")
    assert balances.account(market.state, account("//Solver0")).held == before["//Solver0"] + DEPOSIT
    for who in ("//Solver0", "//Solver1"):
        market.submit(OWNER, groups.Admit(GROUP, account(who)))
        assert balances.account(market.state, account(who)).held == before[who]
    market.reject(OWNER, groups.Admit(GROUP, account("//Solver1")), "AlreadyMember")
    assert groups.GROUPS.get(market.state, GROUP) == groups.Group(
        account(OWNER), (account("//Solver0"), account("//Solver1"))
    )
    market.reject("//Solver0", groups.Remove(GROUP, account("//Solver1")), "NotTheOwner")
    market.submit("//Solver0", groups.Remove(GROUP, account("//Solver0")))
    market.submit(OWNER, groups.Remove(GROUP, account("//Solver1")))
    market.reject(OWNER, groups.Remove(GROUP, account("//Solver1")), "NotMember")
    market.submit("//Solver0", groups.Ask(GROUP))
    market.reject("//Solver0", groups.Disband(GROUP), "NotTheOwner")
    market.submit(OWNER, groups.Disband(GROUP))
    market.submit("//Solver0", groups.Remove(GROUP, account("//Solver0")))
    assert {who: balances.account(market.state, account(who)).held for who in before} == before


def test_a_full_group_accepts_no_more_members() -> None:
    market = Market()
    market.submit(OWNER, groups.Create(GROUP))
    everybody = tuple(bytes([number]) * 32 for number in range(groups.MAXIMUM_MEMBERS))
    state = market.state
    groups.GROUPS.put(state, GROUP, groups.Group(account(OWNER), everybody))
    market._commit(state.changes())
    market.reject(OWNER, groups.Admit(GROUP, account("//Solver0")), "GroupFull")


def test_only_a_tasks_readers_are_drawn_for_it() -> None:
    market = PrivateMarket()
    market.to_settled()
    assert market.solver in CHOSEN
    assert {*market.auditors()} <= {*CHOSEN}


def test_a_reader_that_has_left_the_group_is_not_drawn() -> None:
    market = PrivateMarket(GROUP)
    market.submit(OWNER, groups.Remove(GROUP, account("//Solver3")))
    market.reject(SUBMITTER, market.submit_for(), "BadReaders")
    market.submit(SUBMITTER, market.submit_for(*CHOSEN[1:]))
    market.submit("//Verifier1", groups.Remove(GROUP, account("//Verifier1")))
    market.to_auditing()
    assert market.solver == "//Solver4"
    assert {*market.auditors()} == {"//Verifier2", "//Verifier5"}


def test_released_workers_keep_their_bonds_whole() -> None:
    """They know the first version of the rules only, and say nothing: to choose them is in vain."""
    market = PrivateMarket()
    state = market.state
    for who in ("//Solver3", "//Solver4"):
        workers.KNOWLEDGE.delete(state, (account(who), "solver"))
    market._commit(state.changes())
    market.to_pooled()
    market.until("expired")
    assert market.worker("//Solver3").bond == market.worker("//Solver4").bond == 100 * TOKEN


def test_non_readers_can_neither_challenge_nor_bet() -> None:
    market = PrivateMarket(challenge_blocks=12)
    market.to_window()
    friend, stranger = WHISTLEBLOWERS
    verifier = account(market.auditors()[0])
    for who in (stranger, friend):
        challenge = disputes.Commit(market.task, disputes.commitment_of(market.task, 1, SALT, account(who)))
        bet = jackpot.Commit(
            market.task, verifier, jackpot.commitment_of(market.task, verifier, FALSE, SALT, account(who))
        )
        for call in (challenge, bet):
            if who == friend:
                market.submit(who, call)
            else:
                market.reject(who, call, "NotAReader")


def test_a_private_task_takes_no_part_in_the_jackpot_pool() -> None:
    """Neither the submitter nor who bets pays into it, and a forced error wins nothing from it."""
    market = PrivateMarket(forced_rarity=1)
    market.submit("//Alice", balances.Transfer(treasury.POT, 500 * TOKEN))
    before = balances.free(market.state, treasury.POT)
    market.to_window()
    verifier = market.auditors()[0]
    assert market.audit(verifier).jackpot == 0
    friend, found = WHISTLEBLOWERS[0], market.true_witness(verifier)
    hidden = jackpot.commitment_of(market.task, account(verifier), found, SALT, account(friend))
    market.submit(friend, jackpot.Commit(market.task, account(verifier), hidden))
    market.to_exposed()
    market.submit(friend, jackpot.Reveal(market.task, account(verifier), found, SALT, 0))
    market.until("settled")
    assert balances.free(market.state, treasury.POT) == before
    assert "jackpot" not in {payment.role for payment in market.record.payments}


def test_a_public_task_pays_into_the_pot() -> None:
    market = Market()
    market.to_settled()
    assert "jackpot" in {payment.role for payment in market.record.payments}


def test_an_invalid_reader_list_is_refused_with_the_task() -> None:
    market = PrivateMarket()
    wrong = (
        {"keys": keys_for(SUBMITTER)},
        {"keys": keys_for(SUBMITTER, "//Solver1", "//Solver1", "//Solver1")},
        {"keys": keys_for(SUBMITTER, "//Solver1", box=BOX[1:])},
        {"keys": keys_for(SUBMITTER, "//Solver1", box=bytes(groups.MAXIMUM_BOX + KEY_BYTES))},
        {"keys": tuple(groups.SealedKeys(bytes([number]) * 32, BOX) for number in range(66))},
        {"start": (Item(bytes(32), 1),) * (START_BLOBS + 1)},
    )
    for changes in wrong:
        market.reject(SUBMITTER, market.submit_for(**changes), "BadReaders")
    market.reject(SUBMITTER, market.submit_for(group="nobody"), "UnknownGroup")
    assert not tasks.TASKS.contains(market.state, market.task)


def test_keys_are_rotated_for_fewer_readers_and_never_for_more() -> None:
    market = PrivateMarket()
    two = bytes(BOX_BYTES + 2 * KEY_BYTES)
    fewer = groups.ChangeKeys(market.task, keys_for(SUBMITTER, *CHOSEN[1:], box=two), bytes(32))
    more = groups.ChangeKeys(market.task, keys_for(SUBMITTER, *CHOSEN, box=two), bytes(32))
    assert all(receipt.ok for receipt in market.author((SUBMITTER, market.submit_for()), (SUBMITTER, fewer)))
    market.reject("//Solver3", fewer, "NotAReader")
    market.reject(SUBMITTER, more, "BadReaders")
    market.to_assigned()
    assert market.solver == "//Solver4"
    market.reject(SUBMITTER, fewer, "KeysOutdated")  # made at the same time as the first change, by another program
    for count in range(3, MAXIMUM_KEYS + 1):
        boxes = keys_for(SUBMITTER, *CHOSEN[1:], box=bytes(BOX_BYTES + count * KEY_BYTES))
        market.submit(SUBMITTER, replace(fewer, keys=boxes))
    market.reject(SUBMITTER, fewer, "BadReaders")


def test_only_readers_can_continue_a_private_task() -> None:
    market = PrivateMarket()
    market.to_settled()
    assert groups.READERS.contains(market.state, market.task)
    spec = with_salt(1, init_program=b"", base=market.task, start=market.record.final_root)
    submission = replace(market.submission(), spec=encode(spec), init_program=b"")
    market.reject("//Solver0", submission, "NotAReader")
    market.reject(SUBMITTER, submission, "WrongBase")  # it may, and would have to name the tensors


def test_a_task_that_never_trained_is_pruned_with_its_readers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "RETENTION", 5)
    market = PrivateMarket()
    market.to_pooled()
    market.submit(SUBMITTER, tasks.Cancel(market.task))
    assert groups.READERS.contains(market.state, market.task)
    market.skip(10)
    assert not tasks.TASKS.contains(market.state, market.task)
    assert not groups.READERS.contains(market.state, market.task)
