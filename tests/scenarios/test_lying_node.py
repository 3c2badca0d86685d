"""An RPC node that lies gets no key and no plaintext of a private task, on a real voting network."""

from __future__ import annotations

import io
import secrets
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from solvent.client import Client, Outcome
from solvent.errors import BadAnswer, NotFinalized, StaleHead, UnknownNetwork
from solvent.keys import ProxySeed
from solvent.ml.privacy.keys import public_keys, seal_keys, tag_key
from solvent.ml.submitter.accounting.budget import Budget
from solvent.ml.submitter.accounting.payment_record import TaskSender
from solvent.ml.submitter.accounting.task_names import find_task
from solvent.ml.submitter.engine.submission import submit_bundle
from solvent.ml.submitter.errors import InvalidRequest, NoResult
from solvent.ml.submitter.outputs.delivery import Delivery
from solvent.ml.submitter.retry import describe_obstacle
from solvent.ml.submitter.run import connect
from solvent.ml.submitter.tasks.group_owners import require_known_owner
from solvent.ml.submitter.tasks.key_rotation import change_keys
from solvent.ml.submitter.tasks.private_tasks import (
    Allowlist,
    add_kept_keys,
    kept_keys,
    list_remaining_workers,
    require_public,
    resolve_allowlist,
    restore_keys,
)
from solvent.ml.submitter.tasks.results import End, fetch_final_state, find_end, read_end
from solvent.ml.submitter.tasks.snapshots import Watcher
from solvent.ml.workers.audit.dispute_loop import play_disputes
from solvent.ml.workers.audit.replaying import Replayer
from solvent.ml.workers.audit.withheld_checkpoints import deliver
from solvent.ml.workers.inputs import private_tasks
from solvent.ml.workers.inputs.private_tasks import ReusedTaskId, UntaggedKeys, find_keys
from solvent.ml.workers.inputs.task_inputs import fetch_task_inputs
from solvent.ml.workers.proved_task import ProvedTask
from solvent.ml.workers.resources.limits import TaskRefused
from solvent.ml.workers.resources.task_folders import KEY_FILE
from solvent.ml.workers.service.session import Session
from solvent.ml.workers.telemetry.event_log import EventLog
from solvent.node.config import development_genesis
from solvent.node.networks import compute_genesis_hash
from solvent.reads import proven
from solvent.reads.known_networks import (
    KnownNetwork,
    confirm_network,
    forget_network,
    locate_record,
    recall_networks,
    remember_network,
)
from solvent.runtime.block import Extrinsic
from solvent.runtime.codec import Record, decode, replace
from solvent.runtime.crypto import public_key, to_ss58
from solvent.runtime.dispute.game import open_game
from solvent.runtime.pallets import caps, disputes, groups, proofs, proxy, system, tasks
from solvent.runtime.pallets.disputes.demands import placement_name
from solvent.runtime.parameters import TOKEN
from solvent.runtime.salt import strip_salt
from tests.scenarios.holder_markets import bundle_of
from tests.scenarios.market import InlineJobs
from tests.scenarios.real_nodes import SETTLING_SECONDS, SHORT_BEACON, final_task, has_status
from tests.scenarios.tiny import program_bytes, tiny_task
from tests.support.chain import account, secret_key_of
from tests.support.copied_tasks import copy_task
from tests.support.lying_node import OPERATOR, LyingNode, can_open, lying_before
from tests.support.network import Network, running_network
from tests.support.node import running_node

pytestmark = pytest.mark.story

SUBMITTER = secret_key_of("//Submitter")
READERS = ("//Solver", "//Verifier")
ADDRESSES = [to_ss58(account(suri)) for suri in READERS]
FALSE_PROXY = (caps.Proxy(account(OPERATOR), caps.WORKER, 1, 0),)


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    parameters = SHORT_BEACON | {"block": {"slot_milliseconds": 1_000}}
    with running_network(tmp_path_factory.mktemp("network"), 1, parameters) as running:
        running.until(lambda: running.all_final(1), "the first block is final")
        yield running


@pytest.fixture
def liar(network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LyingNode]:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    monkeypatch.setattr(proven, "RETRY_SECONDS", 0.0)
    monkeypatch.setattr(proven, "POLL_SECONDS", 0.2)
    with lying_before(network.full.url) as node:
        for url in (node.front.url, network.full.url):
            confirm_network(url, network.full.genesis_hash())
        yield node


@pytest.fixture
def client(liar: LyingNode) -> Iterator[Client]:
    with liar.connect() as connected:
        yield connected


@pytest.fixture
def worker(client: Client, tmp_path: Path) -> Session:
    log = EventLog("", stream=io.StringIO())
    return Session(client, secret_key_of("//Solver"), tmp_path / "worker", log, InlineJobs())


def submit(client: Client, folder: Path, readers: list[str] = ADDRESSES, signer: bytes = SUBMITTER) -> bytes:
    tiny = tiny_task(secrets.randbits(64))
    bundle = bundle_of(cast(Any, SimpleNamespace(folder=folder)), tiny)
    vars(bundle).update(start_roots={}, start_task=b"")
    allowlist = resolve_allowlist(client, readers, account("//Submitter"))
    return submit_bundle(client, signer, bundle, tiny.spec, allowlist=allowlist)


def send(network: Network, suri: str, pallet: str, call: Record) -> None:
    outcome = network.full.submit_and_wait(secret_key_of(suri), pallet, call)
    assert outcome.ok, outcome.error


def make_group(network: Network, *members: str) -> str:
    name = secrets.token_hex(4)
    send(network, "//Alice", "groups", groups.Create(name))
    for suri in members:
        send(network, "//Alice", "groups", groups.Admit(name, account(suri)))
    return name


@pytest.fixture(params=["own key", "proxy key"])
def signer(network: Network, request: pytest.FixtureRequest) -> bytes:
    """A key that signs for the submitter."""
    if request.param == "own key":
        return SUBMITTER
    send(network, "//Submitter", "proxy", proxy.AddProxy(account("//Submitter//proxy"), caps.SUBMITTER, 500 * TOKEN))
    return ProxySeed(secret_key_of("//Submitter//proxy"), account("//Submitter"))


# --- submitters


@pytest.mark.thorough
def test_a_node_that_names_itself_a_proxy_gets_no_key_and_a_new_real_proxy_does(
    network: Network, liar: LyingNode, client: Client, tmp_path: Path
) -> None:
    liar.claim(caps.PROXIES, FALSE_PROXY, account("//Verifier"))
    liar.claim(system.PARAMETERS, _with_one_author(client.read(system.PARAMETERS)))
    liar.results["system_chainType"] = "Development"
    send(network, "//Bob", "proxy", proxy.AddProxy(account("//Bob//proxy"), caps.WORKER, TOKEN))
    task_id = submit(client, tmp_path, [*ADDRESSES, to_ss58(account("//Bob"))])
    readers = network.full.read(groups.READERS, task_id)
    assert not can_open(OPERATOR, readers)
    assert all(can_open(suri, readers) for suri in (*READERS, "//Bob//proxy"))


def _with_one_author(parameters: Any) -> Any:
    return replace(parameters, block=replace(parameters.block, instant_finality=True))


@pytest.mark.thorough
@pytest.mark.parametrize("lie", ["forged", "no proof", "no finality", "other genesis file"])
def test_nothing_is_sent_without_a_valid_proof(
    liar: LyingNode, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lie: str
) -> None:
    liar.claim(caps.PROXIES, FALSE_PROXY, account("//Verifier"))
    liar.forges_proofs = lie == "forged"
    liar.results = {
        "no proof": {"state_getReadProof": None},
        "no finality": {"grandpa_proveAuthorities": {"steps": [], "complete": True}},
        "other genesis file": {"chain_getGenesis": development_genesis()},
    }.get(lie, {})
    monkeypatch.setattr(proven, "FINALITY_SECONDS", 0.0)
    with pytest.raises(NotFinalized if lie == "no finality" else BadAnswer):
        submit(client, tmp_path)
    assert not liar.extrinsics


def set_clock_ahead(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    clock = SimpleNamespace(time=lambda: time.time() + seconds, monotonic=time.monotonic, sleep=time.sleep)
    monkeypatch.setattr(proven, "time", clock)


def list_sent(liar: LyingNode) -> list[str]:
    """Return the names of the calls that were sent, or that a proxy's calls carried."""
    calls = [strip_salt(decode(raw, Extrinsic).call) for raw in liar.extrinsics]
    return [(decode(call.arguments, proxy.Proxied).call if call.name == "proxy" else call).name for call in calls]


def name_probe(signer: bytes) -> str:
    return "cancel" if isinstance(signer, ProxySeed) else "remark"


@pytest.mark.thorough
def test_named_readers_and_restored_keys_need_no_recent_block(
    liar: LyingNode, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_clock_ahead(monkeypatch, 3_600)
    task_id = submit(client, tmp_path)
    keys = kept_keys(task_id)
    add_kept_keys(task_id, (*keys, bytes(32)))  # as if the node hid a rotation
    assert restore_keys(client, SUBMITTER, task_id) == keys
    assert kept_keys(task_id) == (*keys, bytes(32))
    assert "remark" not in list_sent(liar)


@pytest.mark.thorough
def test_one_probe_makes_up_for_a_clock_that_is_ahead(
    network: Network, liar: LyingNode, client: Client, signer: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(network, "//Charlie", "proxy", proxy.AddProxy(account("//Charlie//proxy"), caps.WORKER, TOKEN))
    group = make_group(network, *READERS, "//Charlie")
    set_clock_ahead(monkeypatch, 600)
    task_id = submit(client, tmp_path, [group], signer)
    assert can_open("//Charlie//proxy", network.full.read(groups.READERS, task_id))
    assert change_keys(client, signer, task_id, [account("//Verifier")]) == 2
    assert list_sent(liar).count(name_probe(signer)) == 1

    set_clock_ahead(monkeypatch, 661)  # a minute passes, in which the node shows no block
    with pytest.raises(StaleHead):
        proven.read_proven(client, groups.GROUPS, [group])


@pytest.mark.thorough
def test_a_run_counts_the_probes_fee_but_not_as_its_tasks_payment(
    client: Client, signer: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    journal: Any = SimpleNamespace(
        account=account("//Submitter"), entries=[], pending=[], fees=0, covers_fees=True, has_storage=False, limit=TOKEN
    )
    entry: Any = SimpleNamespace(task=bytes(32), paying_call=None, sent_at=None)
    saved: list[object] = []
    budget = Budget(client, journal, lambda: saved.append((entry.paying_call, entry.sent_at)), public_key(signer))
    set_clock_ahead(monkeypatch, 600)
    sender = TaskSender(client, budget, entry, lambda: None)
    proven.measure_clock(client, sender, signer)
    assert journal.fees > 0
    assert set(saved) == {(None, None)}


@pytest.mark.thorough
def test_an_old_block_without_the_probe_gives_no_member_or_proxy_a_key(
    network: Network, liar: LyingNode, client: Client, signer: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send(network, "//Dave", "proxy", proxy.AddProxy(account("//Dave//proxy"), caps.WORKER, TOKEN))
    group = make_group(network, *READERS)
    earlier = network.full.submit_and_wait(SUBMITTER, "system", system.Remark(bytes(32)))
    set_clock_ahead(monkeypatch, 600)

    def name_the_earlier_block(*_: object) -> Outcome:
        """The second time, the node also serves that block with the probe in it. The third time, it serves none."""
        if len(liar.extrinsics) > 1:
            forged = {"block": {"extrinsics": ["0x" + liar.extrinsics[-1].hex()]}}
            liar.results["chain_getBlock"] = forged if len(liar.extrinsics) == 2 else None
        return earlier

    monkeypatch.setattr(client, "wait", name_the_earlier_block)
    for readers in [[group], [to_ss58(account("//Dave"))]] * 2:
        with pytest.raises(StaleHead):
            submit(client, tmp_path, readers, signer)
    assert list_sent(liar) == [name_probe(signer)] * 3


@pytest.mark.thorough
def test_the_owner_of_a_group_is_checked_again_in_the_recent_block(network: Network, client: Client) -> None:
    group = make_group(network, *READERS)
    require_known_owner(client, group, account("//Bob"), account("//Submitter"))  # as an old block had it
    with pytest.raises(InvalidRequest, match="now belongs to"):
        list_remaining_workers(client, Allowlist(group, (account("//Solver"),)), account("//Submitter"))


@pytest.mark.thorough
def test_a_group_has_its_proven_members_even_just_after_it_was_made(
    network: Network, liar: LyingNode, client: Client
) -> None:
    name = make_group(network, *READERS)
    members = tuple(map(account, READERS))
    assert set(resolve_allowlist(client, [name], account("//Submitter")).accounts) == set(members)  # type: ignore[union-attr]
    liar.claim(groups.GROUPS, groups.Group(account("//Alice"), (*members, account(OPERATOR))), name)
    send(network, "//Alice", "groups", groups.Remove(name, members[0]))
    assert resolve_allowlist(client, [name], account("//Submitter")) == (name, members[1:], ())


@pytest.mark.thorough
def test_a_rotation_and_restored_keys_follow_the_proven_readers(
    network: Network, liar: LyingNode, client: Client, tmp_path: Path
) -> None:
    task_id = submit(client, tmp_path)
    keys = kept_keys(task_id)
    readers = client.read(groups.READERS, task_id)
    known = (tag_key(bytes(32), readers.submitter),)
    boxes = seal_keys(known, [readers.submitter])
    liar.claim(groups.READERS, replace(readers, keys=boxes, publics=public_keys(known)), task_id)
    assert restore_keys(client, SUBMITTER, task_id) == keys

    intruder = groups.SealedKeys(account(OPERATOR), readers.keys[0].box)
    liar.claim(groups.READERS, replace(readers, keys=(*readers.keys, intruder)), task_id)
    liar.claim(caps.BUDGETS, account(OPERATOR), (readers.submitter, tasks.escrow_reason(task_id)))
    liar.claim(caps.PROXIES, FALSE_PROXY, account("//Solver"))
    assert change_keys(client, SUBMITTER, task_id, [account("//Verifier")]) == 1
    rotated = network.full.read(groups.READERS, task_id, network.full.finalized_hash())
    assert [can_open(suri, rotated) for suri in (*READERS, OPERATOR)] == [True, False, False]


@pytest.mark.thorough
def test_a_private_model_is_not_published_because_the_node_calls_it_public(
    liar: LyingNode, client: Client, tmp_path: Path
) -> None:
    task_id = submit(client, tmp_path)
    liar.claim(groups.READERS, None, task_id)
    with pytest.raises(InvalidRequest, match="a public task would reveal its model"):
        require_public(client, task_id)

    liar.claim(tasks.OPTIONS, tasks.Options(base_url="https://example.org/model.safetensors"), task_id)
    liar.results["blobs_wanted"] = ["0x" + "00" * 32]
    assert list(Delivery(client, SUBMITTER).secure(task_id)) == []


@pytest.mark.thorough
def test_the_default_account_submits_no_private_task_on_the_nodes_word(
    liar: LyingNode, client: Client, tmp_path: Path
) -> None:
    liar.results["system_chainType"] = "Development"
    connect(None, client)
    with pytest.raises(BadAnswer, match="pass `account`"):
        submit(client, tmp_path)


@pytest.mark.thorough
def test_submitting_a_public_task_needs_no_proof_but_the_network_is_remembered(
    liar: LyingNode, client: Client, tmp_path: Path
) -> None:
    forget_network(client.url)
    submit(client, tmp_path, readers=[])
    assert not {"state_getReadProof", "chain_getGenesis", "grandpa_proveAuthorities"} & set(liar.front.methods)
    assert list(recall_networks([client.url]).values()) == [KnownNetwork(client.genesis_hash(), is_named=False)]


def test_no_key_is_shared_or_opened_on_a_genesis_that_only_the_node_has_named(
    network: Network, liar: LyingNode, client: Client, worker: Session, tmp_path: Path
) -> None:
    task_id = submit(network.full, tmp_path)
    network.until(lambda: final_task(network.full, task_id) is not None, "the task is final")
    forget_network(client.url)
    for use in (
        lambda: submit(client, tmp_path),
        lambda: change_keys(client, SUBMITTER, task_id, [account("//Verifier")]),
        lambda: private_tasks.require_readable(worker, task_id),
        lambda: find_keys(worker, task_id),
    ):
        with pytest.raises(UnknownNetwork, match="set SOLVENT_GENESIS"):
            use()
    assert not liar.extrinsics

    with Client(f"{client.url}/#/join/0x{client.genesis_hash().hex()}") as joined:
        assert submit(joined, tmp_path)
    assert find_keys(worker, task_id) == kept_keys(task_id)
    forget_network(client.url)
    assert find_keys(worker, task_id), "a lost record must not cost the stake of a job"


@pytest.mark.thorough(except_cases=["seen"])
@pytest.mark.parametrize("source", ["seen", "given"])
def test_another_genesis_gets_no_task_and_no_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, source: str
) -> None:
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "home"))
    with running_node(tmp_path / "node") as (_, direct), lying_before(direct.url) as liar, liar.connect() as client:
        assert direct.submit_and_wait(SUBMITTER, "groups", groups.Create("ward")).ok
        task_id = submit(direct, tmp_path)
        if source == "seen":
            remember_network(client.url, KnownNetwork(bytes(32)))
        else:
            monkeypatch.setenv("SOLVENT_GENESIS", "0x" + bytes(32).hex())
        session = Session(client, secret_key_of("//Solver"), tmp_path, EventLog("", stream=io.StringIO()), InlineJobs())
        for use in (
            lambda: submit(client, tmp_path),
            lambda: submit(client, tmp_path, readers=[]),
            lambda: resolve_allowlist(client, ["ward"], account("//Submitter")),
            lambda: change_keys(client, SUBMITTER, task_id, [account("//Verifier")]),
            lambda: find_keys(session, task_id),
        ):
            with pytest.raises(UnknownNetwork):
                use()
        assert f"names the genesis 0x{compute_genesis_hash(development_genesis()).hex()}" in caplog.text
        assert not liar.extrinsics

        monkeypatch.delenv("SOLVENT_GENESIS", raising=False)
        locate_record(client.url).unlink(missing_ok=True)
        with liar.connect() as confirmed:
            assert change_keys(confirmed, SUBMITTER, task_id, [account("//Verifier")]) == 1
        assert "state_getReadProof" not in liar.front.methods


@pytest.mark.thorough
def test_the_validators_of_a_network_with_known_keys_are_not_remembered(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It can then start again from its genesis, as after ``docker compose down --volumes``."""
    monkeypatch.setattr(proven, "has_known_keys", lambda _: True)
    assert proven.read_proven(client, groups.GROUPS, ["none"]) == [None]
    assert list(recall_networks([client.url]).values()) == [KnownNetwork(client.genesis_hash())]


@pytest.mark.thorough
def test_the_next_process_resumes_from_the_verified_validators_or_the_users_checkpoint(
    network: Network, liar: LyingNode, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read() -> None:
        with liar.connect() as fresh:
            assert proven.read_proven(fresh, groups.GROUPS, ["none"]) == [None]

    read()
    [known] = recall_networks([client.url]).values()
    assert known.trusted is not None
    remember_network(client.url, KnownNetwork(known.genesis, replace(known.trusted, hash=bytes(32), set_id=99)))
    with pytest.raises(BadAnswer, match="restarted from genesis"):
        read()
    monkeypatch.setenv("SOLVENT_CHECKPOINT", network.full.finalized_hash().hex())
    read()
    monkeypatch.setenv("SOLVENT_CHECKPOINT", "11" * 32)
    with pytest.raises(BadAnswer, match=r"does not know block.*Check SOLVENT_CHECKPOINT, from which proofs start$"):
        read()


@pytest.mark.thorough
def test_proofs_continue_after_a_failover_and_a_wait_for_finality_ends(
    network: Network, liar: LyingNode, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(proven, "RETRY_SECONDS", 10.0)
    with Client([liar.front.url, network.clients[0].url]) as both:
        assert proven.read_proven(both, groups.GROUPS, ["none"]) == [None]
        liar.front.is_down = True
        assert proven.read_proven(both, groups.GROUPS, [make_group(network)])[0].owner == account("//Alice")
    liar.front.is_down = False
    monkeypatch.setattr(proven, "FINALITY_SECONDS", 0.0)
    monkeypatch.setattr(
        client, "header", lambda at=None: network.full.header(at) if at else SimpleNamespace(number=10**9)
    )
    liar.claim(caps.PROXIES, FALSE_PROXY, account("//Verifier"))
    with pytest.raises(NotFinalized):
        proven.read_proven(client, caps.PROXIES, [account("//Verifier")])


# --- results

FALSE_ROOT = bytes([7]) * 32


@pytest.fixture
def forged(network: Network, liar: LyingNode, tmp_path: Path) -> bytes:
    """The id of an open task that the node calls settled, with weights of its own choice."""
    task_id = submit(network.full, tmp_path, readers=[])
    network.until(lambda: final_task(network.full, task_id) is not None, "the task is final")
    task = replace(network.full.read(tasks.TASKS, task_id), status=tasks.TaskStatus.SETTLED, final_root=FALSE_ROOT)
    liar.claim(tasks.TASKS, task, task_id)
    liar.claim(proofs.RESULTS, proofs.Result(manifest=FALSE_ROOT, audited=True), task_id)
    return task_id


def test_a_false_result_is_neither_loaded_nor_built_on(liar: LyingNode, client: Client, forged: bytes) -> None:
    assert read_end(client, forged) == End(FALSE_ROOT, FALSE_ROOT, is_settled=True)
    assert find_end(client, forged) is None
    assert find_end(client, forged, waits=False) is None
    with pytest.raises(NoResult, match="the finalized chain has no model"):
        fetch_final_state(client, forged)
    liar.forges_proofs = True
    with pytest.raises(BadAnswer, match="no valid proof of the task's result"):
        fetch_final_state(client, forged)
    with pytest.raises(BadAnswer, match="no valid proof"):
        Watcher(client).poll([forged])


@pytest.mark.thorough
def test_a_result_waits_for_finality_and_says_so(
    liar: LyingNode, client: Client, forged: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    liar.results["grandpa_proveAuthorities"] = {"steps": [], "complete": True}
    assert find_end(client, forged, waits=False) is None
    monkeypatch.setattr(proven, "FINALITY_SECONDS", 0.0)
    with pytest.raises(NotFinalized) as waiting:
        fetch_final_state(client, forged)
    assert describe_obstacle(waiting.value).startswith("Waiting for finality")


@pytest.mark.thorough
def test_a_public_name_is_proven(network: Network, liar: LyingNode, client: Client, tmp_path: Path) -> None:
    task_id = submit(network.full, tmp_path, readers=[])
    send(network, "//Submitter", "tasks", tasks.Name(task_id, "theirs"))
    assert find_task("theirs", client) == task_id
    liar.claim(tasks.NAMES, "yours", task_id)
    liar.forges_proofs = True
    with pytest.raises(BadAnswer, match=r"no valid proof of tasks\.names"):
        find_task("yours", client)


# --- workers


@pytest.mark.thorough
def test_a_worker_opens_no_invented_or_altered_task(
    liar: LyingNode, client: Client, worker: Session, tmp_path: Path
) -> None:
    task_id = submit(client, tmp_path)
    spec = client.read(tasks.TASKS, task_id).spec
    altered = replace(spec, seed=1)
    invented = tasks.compute_task_id(altered)
    liar.claim(groups.READERS, client.read(groups.READERS, task_id), invented)
    with pytest.raises(BadAnswer, match="contradicts the node's readers"):
        fetch_task_inputs(worker, invented, altered)
    with pytest.raises(BadAnswer, match="does not hash to task"):
        fetch_task_inputs(worker, task_id, altered)
    liar.claim(tasks.PROGRAMS, program_bytes(tiny_task().init_program), spec.program)
    with pytest.raises(BadAnswer, match="a program that does not hash"):
        fetch_task_inputs(worker, task_id, spec)
    assert not list(worker.folder.rglob(KEY_FILE))
    assert find_keys(worker, task_id) == kept_keys(task_id)


@pytest.mark.thorough
def test_a_worker_trusts_no_word_on_whose_task_it_is_or_whether_it_is_private(
    network: Network, liar: LyingNode, client: Client, worker: Session, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    task_id = submit(client, tmp_path)
    copy, call = copy_task(client, task_id)
    send(network, "//Eve", "tasks", call)
    monkeypatch.setattr(private_tasks, "has_accepted", lambda *_: True)
    with pytest.raises(UntaggedKeys):
        find_keys(worker, copy)
    liar.claim(groups.READERS, client.read(groups.READERS, task_id), copy)
    with pytest.raises(BadAnswer, match="contradicts the node's readers"):
        find_keys(worker, copy)

    worker.secrecy.served_at = "https://example.org/states"
    with pytest.raises(TaskRefused, match="--states-url"):
        find_keys(worker, task_id)
    worker.secrecy.served_at = ""
    find_keys(worker, task_id)
    (worker.folder / task_id.hex() / KEY_FILE).unlink()  # as a sweep does, if the node says that the task is over
    liar.claim(groups.READERS, None, task_id)
    with pytest.raises(ReusedTaskId):
        find_keys(worker, task_id)


@pytest.mark.thorough
def test_a_worker_answers_no_invented_proof_dispute_or_demand(
    liar: LyingNode, client: Client, worker: Session, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    task_id = submit(client, tmp_path)
    task = client.read(tasks.TASKS, task_id)
    liar.extrinsics.clear()
    proof = proofs.Proof(task_id, 0, account(OPERATOR), (bytes(32),) * 4, (), bytes(32), 1)
    liar.claim(proofs.PROOFS, proof, task_id)
    replayer = Replayer(worker)
    with pytest.raises(BadAnswer, match=r"proofs\.proofs"):
        replayer.holds(ProvedTask(task_id, task, proof), 1)

    parties = (account(OPERATOR), worker.account)
    dispute = disputes.Dispute(task_id, 0, "proof", 1, 0, *parties, 0, "open", 0, 0, "defender", 9, 9, 0, 9, 0)
    liar.claim(disputes.LINES, disputes.Line(7, 7), task_id)
    liar.claim(disputes.DISPUTES, dispute, 7)
    liar.claim(disputes.GAMES, open_game(tasks.claim_of(task.spec, proof.checkpoints, 1)), 7)
    with pytest.raises(BadAnswer, match=r"disputes\.games"):
        play_disputes(worker, task_id, lambda *_: pytest.fail("a player was built"))

    key = disputes.DemandKey(task_id, 2)
    state = replayer.inputs_of(task_id, task.spec).start()
    store = cast(Any, SimpleNamespace(load=lambda *_: state, roots=lambda: dict.fromkeys(range(100), bytes(32))))
    for segment, complaint in ((1, "another state's placement"), (2, "proofs.proofs")):
        placement = placement_name(disputes.DemandKey(task_id, segment), task.attempt, 0)
        demand = disputes.Demand(task.attempt, 0, account(OPERATOR), True, placement, 0, False, True)
        liar.claim(disputes.DEBTORS, worker.account, placement)
        monkeypatch.setattr(client, "items", lambda _, demand=demand: [(key, demand)])
        with pytest.raises(BadAnswer, match=complaint):
            deliver(worker, client, task_id, task, store)
    assert not liar.extrinsics


@pytest.mark.thorough
def test_real_workers_dispute_and_settle_a_private_task_with_proofs(tmp_path: Path) -> None:
    parameters = SHORT_BEACON | {"block": {"slot_milliseconds": 1_000}}
    with running_network(tmp_path / "network", 1, parameters) as network:

        def start(role: str, suri: str, *options: str) -> None:
            places = ("--url", network.full.url, "--work-dir", str(tmp_path / "workers"))
            network.processes.start(suri[2:], "worker", role, "--from", suri, *places, *options)

        network.until(lambda: network.all_final(1), "the first block is final")
        start("verifier", "//Verifier")
        start("solver", "//Eve", "--strategy", "corrupt")
        task_id = submit(network.full, tmp_path, [*ADDRESSES, to_ss58(account("//Eve"))])
        network.until(lambda: has_status(network.full, task_id, "disputed"), "a dispute begins", SETTLING_SECONDS)
        start("solver", "//Solver")
        network.until(lambda: has_status(network.full, task_id, "settled"), "the task settles", SETTLING_SECONDS)
        task = final_task(network.full, task_id)
        assert task is not None
        assert (task.solver, {slash.account for slash in task.slashes}) == (account("//Solver"), {account("//Eve")})
        assert {verdict.reason for _, verdict in network.full.items(disputes.VERDICTS)} == {"wrong_result"}
