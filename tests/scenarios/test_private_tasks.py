"""Private tasks are trained, audited and disputed like public ones, and only their readers can decrypt them."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock, patch

import pytest

from solvent.client import Client
from solvent.errors import BadAnswer, InsufficientBalance
from solvent.keys import ProxySeed
from solvent.ml.adversaries.solvers import SolverStrategy
from solvent.ml.privacy.keys import find_holders_secret, make_key, open_keys, public_keys, seal_keys
from solvent.ml.submitter.engine.submission import seal_samples, submit_bundle
from solvent.ml.submitter.errors import ChainRefused, InvalidRequest, NoResult
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.tasks.key_rotation import KeyWatch, change_keys, rescue_task
from solvent.ml.submitter.tasks.private_tasks import Allowlist, keep_keys, kept_keys, keys_folder, restore_keys
from solvent.ml.submitter.tasks.results import fetch_final_state
from solvent.ml.submitter.tasks.snapshots import follow
from solvent.ml.training.bundle import Bundle
from solvent.ml.training.hashing import compute_state_root
from solvent.ml.training.tensors import ArtifactError
from solvent.ml.workers.audit import withheld_checkpoints
from solvent.ml.workers.inputs.private_tasks import UntaggedKeys, can_read, find_keys
from solvent.ml.workers.inputs.task_inputs import admit_task
from solvent.ml.workers.registration import Offer
from solvent.ml.workers.resources.limits import TaskRefused
from solvent.ml.workers.solver import Solver
from solvent.runtime.codec import Record, encode
from solvent.runtime.crypto import NotForThisKey, open_sealed
from solvent.runtime.pallets import disputes, groups, proxy, tasks
from solvent.runtime.parameters import TOKEN
from solvent.runtime.vm.program import Input, Named, Program
from tests.scenarios.holder_markets import CHOSEN, NodeOperator, bundle_of, market_with_holders, submit_for
from tests.scenarios.market import BOND, SUBMITTER, Market
from tests.scenarios.task_parts import first_part, last_part
from tests.scenarios.tiny import tiny_task
from tests.support.chain import account, build_call, secret_key_of
from tests.support.copied_tasks import copy_task

STRANGERS = ("//Solver2", "//Whistle", "//Holder1")


@pytest.fixture
def market(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Market:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    return Market(tmp_path)


@pytest.mark.extended
def test_allowlisted_workers_train_and_audit_and_nobody_else_reads_a_sample_or_a_weight(market: Market) -> None:
    for who in ("//Verifier1", "//Verifier2"):
        market.verifier(who)
    strange = market.solver("//Solver2", price=1)
    market.solver("//Solver1")
    watching = market.whistleblower("//Whistle")
    tiny = tiny_task()
    name = submit_for(market, tiny)

    task = market.run_until(name, "settled")

    assert task.solver == account("//Solver1"), "the cheaper one cannot read it"
    state = fetch_final_state(cast(Client, market.chain), name)
    assert compute_state_root(state) == task.final_root
    for worker in (strange, watching):
        assert not {"refused", "accepted", "recheck"} & {*worker.session.log.names()}
    stranger = NodeOperator(market)
    assert stranger.finds(tiny.inputs.fields["pixels"]) == []
    assert stranger.finds_weights(state) == []
    readers = market.chain.read(groups.READERS, name)
    for who in STRANGERS:
        with pytest.raises(ArtifactError, match="allowlist"):
            open_keys(readers, secret_key_of(who))
        for one in readers.keys:
            with pytest.raises(NotForThisKey):
                open_sealed(secret_key_of(who), one.box)

    # The same task for everybody: all of it lies open, and ends in the same bits.
    plain = market.submit(tiny)
    assert market.run_until(plain, "settled").final_root == task.final_root
    stranger = NodeOperator(market)
    assert len(stranger.finds(tiny.inputs.fields["pixels"])) == len(tiny.inputs.fields["pixels"])
    assert stranger.finds_weights(state) == sorted(state)


@pytest.mark.extended
def test_a_dispute_reveals_the_disputed_values_and_no_other_sample(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Mallory", "corrupt")
    tiny = tiny_task()
    name = submit_for(market, tiny)
    market.run_until(name, "training", "proved")
    market.verifier("//Verifier2")
    market.solver("//Solver1")

    task = market.run_until(name, "settled")

    verdict = market.chain.read(disputes.VERDICTS, 0)
    assert (verdict.reason, verdict.evidence.opcode) == ("wrong_result", "FMA_F32")
    assert task.solver == account("//Solver1")
    assert compute_state_root(fetch_final_state(cast(Client, market.chain), name)) == task.final_root
    opened = NodeOperator(market).finds(tiny.inputs.fields["pixels"])
    assert len(opened) <= 1, "a dispute is about one element, which one sample at most goes into as it is"


def test_keys_are_saved_before_anything_is_paid_and_are_recovered_from_the_chain(market: Market) -> None:
    name = submit_for(market, tiny_task())
    client, keys = cast(Client, market.chain), kept_keys(name)
    file = keys_folder() / name.hex()
    assert file.stat().st_mode & 0o077 == 0
    file.unlink()
    with pytest.raises(NoResult, match="solvent task keys 0x"):
        kept_keys(name)
    for who in (SUBMITTER, "//Verifier1"):
        assert restore_keys(client, secret_key_of(who), name) == kept_keys(name) == keys
    with pytest.raises(ArtifactError):
        restore_keys(client, secret_key_of("//Whistle"), name)


def test_a_former_reader_cannot_read_anything_stored_after_it_left(market: Market) -> None:
    for who in ("//Verifier1", "//Verifier2"):
        market.verifier(who)
    market.solver("//Solver1")
    name, client = submit_for(market, tiny_task()), cast(Client, market.chain)
    mallory = open_keys(market.chain.read(groups.READERS, name), secret_key_of("//Mallory"))
    with pytest.raises(InvalidRequest, match="not on the allowlist"):
        change_keys(client, secret_key_of(SUBMITTER), name, [account("//Whistle")])
    assert change_keys(client, secret_key_of(SUBMITTER), name, [account("//Mallory")]) == len(CHOSEN) - 1
    assert kept_keys(name)[:1] == mallory
    market.run_until(name, "settled")
    assert fetch_final_state(client, name)
    file = keys_folder() / name.hex()
    file.write_text(mallory[0].hex(), encoding="ascii")
    with pytest.raises(ArtifactError, match="a newer key than this account has"):
        fetch_final_state(client, name)


def form_group(market: Market) -> Allowlist:
    """The chosen workers as a group of somebody else's."""
    for call in (groups.Create("ward"), *(groups.Admit("ward", account(who)) for who in CHOSEN)):
        assert market.chain.submit(secret_key_of("//Solver2"), "groups", call).ok
    return Allowlist("ward", tuple(map(account, CHOSEN)))


def leave_group(market: Market, who: str) -> None:
    assert market.chain.submit(secret_key_of(who), "groups", groups.Remove("ward", account(who))).ok


def readers_of(market: Market, name: bytes) -> set[str]:
    boxes = {one.account for one in market.chain.read(groups.READERS, name).keys}
    return {who for who in CHOSEN if account(who) in boxes}


def test_a_reader_that_leaves_while_a_task_is_submitted_gets_no_key_to_it_and_loses_those_to_open_ones(
    market: Market,
) -> None:
    client, chosen, tiny = cast(Client, market.chain), form_group(market), tiny_task()
    bundle = bundle_of(market, tiny)
    earlier = submit_bundle(client, secret_key_of(SUBMITTER), bundle, tiny.spec, (), None, chosen)
    leave_group(market, "//Mallory")
    later = submit_bundle(client, secret_key_of(SUBMITTER), bundle, tiny.spec, (), None, chosen)
    assert readers_of(market, earlier) == readers_of(market, later) == set(CHOSEN) - {"//Mallory"}
    assert (len(kept_keys(earlier)), len(kept_keys(later))) == (2, 1)


def test_no_key_rotation_gives_a_key_to_a_former_reader(market: Market) -> None:
    client, tiny = cast(Client, market.chain), tiny_task()
    name = submit_bundle(
        client, secret_key_of(SUBMITTER), bundle_of(market, tiny), tiny.spec, (), None, form_group(market)
    )
    leave_group(market, "//Mallory")
    change_keys(client, secret_key_of(SUBMITTER), name, [account("//Verifier2")])
    assert readers_of(market, name) == {"//Solver1", "//Verifier1"}


def test_keys_change_while_the_submitter_follows_and_a_verifier_that_leaves_ends_its_audit(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    client, tiny = cast(Client, market.chain), tiny_task()
    name = submit_bundle(
        client, secret_key_of(SUBMITTER), bundle_of(market, tiny), tiny.spec, (), None, form_group(market)
    )
    keys = KeyWatch.of_task(client, name, secret_key_of(SUBMITTER))
    leave_group(market, "//Mallory")
    next(follow(client, name, keys=keys))
    assert "//Mallory" not in readers_of(market, name)
    market.run_until(name, "auditing")
    leave_group(market, "//Verifier1")
    market.run(lambda: keys.rotate_exposed() or market.task(name).status == "settled")
    assert not market.task(name).slashes
    assert account("//Verifier1") in {one.account for one in market.task(name).payments}
    assert fetch_final_state(client, name)


def submit_untagged(market: Market, allowlist: Allowlist) -> bytes:
    """Submit a private task as releases up to 0.6.0 did."""
    tiny = tiny_task()
    with patch("solvent.ml.privacy.keys.tag_key", lambda key, _: key):
        client = cast(Client, market.chain)
        return submit_bundle(client, secret_key_of(SUBMITTER), bundle_of(market, tiny), tiny.spec, allowlist=allowlist)


def test_following_one_task_tags_the_keys_of_all_open_ones_once_and_only_for_their_submitter(market: Market) -> None:
    client = cast(Client, market.chain)
    group = form_group(market)
    followed = submit_untagged(market, group._replace(group=""))
    other, cancelled = (submit_untagged(market, group) for _ in range(2))
    market.chain.chain.submit(SUBMITTER, tasks.Cancel(cancelled))
    leave_group(market, "//Mallory")

    height = market.number
    rescue_task(client, secret_key_of("//Solver1"), followed)
    with pytest.raises(ChainRefused, match="only its submitter"):
        change_keys(client, secret_key_of("//Solver1"), followed, ())
    assert market.number == height, "even a failed call would publish its boxes"

    for _ in range(2):
        KeyWatch.of_task(client, followed, secret_key_of(SUBMITTER)).rotate_exposed()
    assert [len(kept_keys(name)) for name in (followed, other, cancelled)] == [2, 2, 1]
    assert all(can_read(market.session("//Solver1", "solver"), name) for name in (followed, other))
    assert readers_of(market, followed) - readers_of(market, other) == {"//Mallory"}


def test_a_key_that_an_older_release_journaled_is_tagged_with_the_submission(market: Market) -> None:
    client = cast(Client, market.chain)
    tiny = tiny_task()
    bundle = bundle_of(market, tiny)
    with patch("solvent.ml.privacy.keys.tag_key", lambda key, _: key):
        spec, allowlist = seal_samples(client, secret_key_of(SUBMITTER), bundle, tiny.spec, form_group(market))
    name = submit_bundle(client, secret_key_of(SUBMITTER), bundle, spec, allowlist=allowlist)
    assert can_read(market.session("//Solver1", "solver"), name)


def add_proxy(market: Market, suri: str) -> ProxySeed:
    market.chain.chain.submit(SUBMITTER, proxy.AddProxy(account(suri), "submitter", 100_000 * TOKEN))
    return ProxySeed(secret_key_of(suri), account(SUBMITTER))


def submit_as(market: Market, signer: bytes, allowlist: Allowlist) -> bytes:
    tiny = tiny_task()
    return submit_bundle(cast(Client, market.chain), signer, bundle_of(market, tiny), tiny.spec, allowlist=allowlist)


def send_as_proxy(market: Market, suri: str, call: Record) -> None:
    market.chain.chain.submit(suri, proxy.Proxied(account(SUBMITTER), build_call(call)))


@pytest.mark.parametrize("victim", ["the account", "another proxy"])
def test_a_proxy_that_copies_the_keys_of_another_task_reads_nothing(market: Market, victim: str) -> None:
    client = cast(Client, market.chain)
    signer = secret_key_of(SUBMITTER) if victim == "the account" else add_proxy(market, "//Honest")
    private = submit_as(market, signer, form_group(market))
    add_proxy(market, "//Thief")
    copy, call = copy_task(market.chain, private)
    send_as_proxy(market, "//Thief", call)
    assert market.chain.read(tasks.NEEDS, copy) >= groups.SIGNERS_SINCE, "earlier workers would take it"

    for reader in ("//Solver1", SUBMITTER):
        session = market.session(reader, "solver")
        assert can_read(session, private)
        assert not can_read(session, copy)
        with pytest.raises(UntaggedKeys):
            find_keys(session, copy)

    # A rotation by the account would encrypt the copied keys for the thief.
    KeyWatch.of_task(client, private, secret_key_of(SUBMITTER)).rotate_exposed()
    with pytest.raises(ChainRefused, match="may have copied"):
        change_keys(client, secret_key_of(SUBMITTER), copy, [account("//Mallory")])
    assert market.chain.read(groups.READERS, copy).keys == call.keys


@pytest.mark.parametrize("release", ["this", "0.7.0, before the upgrade", "0.7.0, journaled"])
def test_a_task_of_a_proxy_stays_readable_when_its_account_rotates_the_key(market: Market, release: str) -> None:
    signer, group = add_proxy(market, "//Honest"), form_group(market)
    with ExitStack() as patches:
        if release != "this":
            patches.enter_context(patch("solvent.ml.privacy.keys.choose_owner", return_value=account(SUBMITTER)))
        if release == "0.7.0, before the upgrade":
            patches.enter_context(patch("solvent.runtime.pallets.groups.SIGNERS", Mock()))
        name = submit_as(market, signer, group)
    assert len(kept_keys(name)) == (2 if release == "0.7.0, journaled" else 1)
    assert can_read(market.session("//Solver1", "solver"), name)
    change_keys(cast(Client, market.chain), secret_key_of(SUBMITTER), name, [account("//Mallory")])
    assert find_keys(market.session("//Solver1", "solver"), name) == kept_keys(name)


def test_a_rescue_after_a_solver_has_declined_says_how_to_start_again(
    market: Market, caplog: pytest.LogCaptureFixture
) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    name = submit_untagged(market, form_group(market))
    market.run_until(name, "assigned")
    market.chain.chain.submit("//Solver1", tasks.Decline(name))
    rescue_task(cast(Client, market.chain), secret_key_of(SUBMITTER), name)
    assert f"solvent task cancel 0x{name.hex()}" in caplog.text


@pytest.mark.extended
def test_a_task_that_was_rescued_from_another_machine_is_delivered_to_this_one(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    client = cast(Client, market.chain)
    name = submit_untagged(market, form_group(market))
    old_keys = kept_keys(name)
    rescue_task(client, secret_key_of(SUBMITTER), name)
    keep_keys(name, old_keys)
    task = market.run_until(name, "auditing")
    delivery = Delivery(client, secret_key_of(SUBMITTER))
    assert list(delivery.secure(name)) == []
    assert delivery.has_downloaded(name, task)


def test_a_solver_whose_folder_everybody_can_read_trains_no_private_task(market: Market) -> None:
    market.verifier("//Verifier1")
    solver = market.solver("//Solver1")
    solver.states_url = "file:///of/this/machine"
    name = submit_for(market, tiny_task())
    task = market.run_until(name, "training")
    solver.leave()
    solver._task_inputs.clear()
    solver.states_url = "https://example.org/states"
    with pytest.raises(TaskRefused, match="omit --states-url"):
        solver.inputs_of(name, task)


@pytest.mark.extended
def test_continuing_a_private_task_does_not_make_it_public(market: Market) -> None:
    market.verifier("//Verifier1")
    market.solver("//Solver1")
    name = submit_for(market, first_part())
    whole = market.submit(tiny_task())
    market.run_until(name, "settled")
    spec = SimpleNamespace(base=name)
    with pytest.raises(InvalidRequest, match="give `readers`"):
        submit_bundle(cast(Client, market.chain), secret_key_of(SUBMITTER), cast(Bundle, None), cast(Any, spec))

    state = fetch_final_state(cast(Client, market.chain), name)
    later = submit_for(market, last_part(market, name), state)
    copy, call = copy_task(market.chain, later)
    market.run(lambda: {market.task(one).status for one in (whole, later)} == {"settled"})
    assert market.task(later).final_root == market.task(whole).final_root

    market.chain.chain.submit("//Whistle", call)
    admitted = admit_task(market.workers["//Solver1"].session, copy, market.task(copy).spec, True, is_taken=False)
    with pytest.raises(UntaggedKeys):
        admitted.start()


class Forging(SolverStrategy):
    """Shares nothing but what is demanded, and that for all to sign: other bytes than the state's."""

    shares = False


def test_a_submitter_that_cannot_pay_uploads_no_samples(market: Market) -> None:
    client, tiny = cast(Client, market.chain), tiny_task()
    with pytest.raises(InsufficientBalance, match="the task's escrow needs"):
        seal_samples(
            client,
            secret_key_of("//Nobody"),
            bundle_of(market, tiny),
            tiny.spec,
            Allowlist("", (account("//Solver1"),)),
        )
    assert market.chain.blobs == {}


@pytest.mark.extended
@pytest.mark.thorough
def test_a_solver_that_withholds_its_states_loses_and_an_honest_one_settles_the_task(market: Market) -> None:
    market = market_with_holders(market)
    market.solver("//Mallory", "withhold")
    name = submit_for(market, tiny_task())
    market.run_until(name, "disputed")
    lock = market.task(name).estimate.solver_lock
    market.run(lambda: market.task(name).status == "pooled")
    assert market.slashes(name) == {account("//Mallory"): lock}
    market.leave("//Mallory")
    market.verifier("//Verifier2")
    market.solver("//Solver1")
    assert market.run_until(name, "settled").solver == account("//Solver1")
    assert market.slashes(name).keys() == {account("//Mallory")}


@pytest.mark.extended
@pytest.mark.parametrize(("leaver", "key"), [("//Solver1", 0), ("//Mallory", 1)])
def test_a_state_that_comes_only_when_it_is_demanded_is_audited_and_neither_holders_nor_former_readers_read_it(
    market: Market, leaver: str, key: int
) -> None:
    market = market_with_holders(market)
    solver = market.solver("//Solver1")
    tiny = tiny_task()
    name = submit_for(market, tiny)
    market.run_until(name, "proved")
    kept = {market.task(name).spec.data_blob, market.task(name).spec.scalars_blob}
    for root in set(market.chain.blobs) - kept:
        del market.chain.blobs[root]
    old = open_keys(market.chain.read(groups.READERS, name), secret_key_of(leaver))
    change_keys(cast(Client, market.chain), secret_key_of(SUBMITTER), name, [account(leaver)])

    task = market.run_until(name, "settled")

    assert not task.slashes
    assert "state_demanded" in market.workers["//Verifier1"].session.log.names()
    assert "state_placed" in solver.session.log.names(), "also if it was left out: what it began it ends"
    (public,) = {sealed.public for _, sealed in market.chain.items(disputes.SEALED)}
    assert public == public_keys(kept_keys(name))[key]
    if leaver != "//Solver1":
        with pytest.raises(ArtifactError, match="a newer key"):
            find_holders_secret(old, public)
    state = solver.inputs_of(name, task).store
    stranger = NodeOperator(market)
    assert stranger.finds(tiny.inputs.fields["pixels"]) == []
    assert [stranger.finds_weights(state.load(step, root)) for step, root in state.roots().items()] == [[]] * 4


def test_a_solver_that_gives_holders_other_bytes_is_caught_by_a_reader(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    market = market_with_holders(market)
    solver = Solver(market.session("//Mallory", "solver"), Offer(10, BOND), Forging())
    market._join("//Mallory", solver)
    name = submit_for(market, tiny_task())
    market.run_until(name, "proved")

    def forge(secret: bytes, placement: bytes, item: int, content: bytes) -> bytes:
        return market.chain.blobs[market.chain.put_blob(content[::-1], b"")]

    monkeypatch.setattr(withheld_checkpoints, "seal_tensor", forge)
    market.run(lambda: market.task(name).status == "pooled")
    assert market.slashes(name).keys() == {account("//Mallory")}
    assert "state_rejected" in market.workers["//Verifier1"].session.log.names()


@pytest.mark.extended
def test_a_false_program_from_the_node_makes_a_submitter_reject_no_honest_state(
    market: Market, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a wrong size a tensor seems forged, and the evidence for that would decrypt it for everybody."""
    market = market_with_holders(market)
    market.solver("//Solver1")
    task_id = submit_for(market, tiny_task())
    task = market.run_until(task_id, "auditing")
    final = disputes.DemandKey(task_id, tasks.segment_count(task.spec))
    assert not market.chain.read(disputes.DEMANDS, final).open, "holders have the model"

    names = ("m1", "m2", "w1", "w2")
    inputs = tuple(Input("state", name, "f32", (1,)) for name in names)
    smaller = encode(Program(1, inputs, (), tuple(Named(name, index) for index, name in enumerate(names)), ()))
    read = market.chain.read
    monkeypatch.setattr(market.chain, "read", lambda item, *at: smaller if item is tasks.PROGRAMS else read(item, *at))
    monkeypatch.setattr(market.chain, "foresee", lambda *call, **_: pytest.fail(f"the node saw {call[1:]}"))
    with pytest.raises(BadAnswer, match="a program that does not hash"):
        list(Delivery(cast(Client, market.chain), secret_key_of(SUBMITTER)).secure(task_id))


def test_the_keys_of_another_accounts_task_with_the_same_id_replace_none(market: Market) -> None:
    """An interrupted submission would encrypt its weights with them."""
    task_id = submit_for(market, tiny_task())
    copy_id, call = copy_task(market.chain, task_id)
    own, foreign = kept_keys(task_id), (make_key(),)
    keep_keys(copy_id, own)  # as if the node had held this account's submission of that spec back
    boxes = seal_keys(foreign, map(account, ("//Whistle", SUBMITTER)))
    market.chain.chain.submit("//Whistle", tasks.SubmitFor(call.counted, "", boxes, (), public_keys(foreign)[0]))

    with pytest.raises(NoResult, match="has other keys than"):
        restore_keys(cast(Client, market.chain), secret_key_of(SUBMITTER), copy_id)
    assert kept_keys(copy_id) == own
