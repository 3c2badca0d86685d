"""Reading results, and what decides who gets a private task's keys or plaintext, without trusting the node.

On a voting network such a value comes from a finalized block, with a proof that leads to the genesis which
`solvent.reads.known_networks` expects. That genesis alone says whether the chain is a development chain, which is read
as usual. The node's unproven answers only tell how long to wait for finality.

An old block can still have a member or proxy that was removed since. So a value that gives somebody a key needs a
recent one, by this machine's clock or, if that is ahead, by `measure_clock`.
"""

from __future__ import annotations

import math
import secrets
import shlex
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from itertools import takewhile
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from solvent.client import NO_KEY, Client
from solvent.connection.transport import split_urls
from solvent.development import is_on_loopback
from solvent.errors import BadAnswer, NotFinalized, RateLimited, RpcFailed, StaleHead, UnknownNetwork
from solvent.extrinsics.arguments import storage_key
from solvent.extrinsics.balance_checks import Reader
from solvent.extrinsics.sending import Sender, resend_if_usurped, send_and_wait
from solvent.finality.history import fetch_ancestors
from solvent.finality.known_keys import TRIAL_NETWORKS, has_known_keys
from solvent.keys import ProxySeed
from solvent.light import MAX_AGE_SECONDS, LightClient
from solvent.outcomes import Outcome, bytes_of_hex, decode_entry, decode_proof, hex_of_bytes
from solvent.reads.known_networks import (
    CHECKPOINT_VARIABLE,
    GENESIS_VARIABLE,
    KnownNetwork,
    confirm_network,
    logger,
    read_given_genesis,
    read_given_hash,
    recall_networks,
    remember_network,
)
from solvent.runtime.block import Header, extrinsics_root, header_hash
from solvent.runtime.errors import SolventError
from solvent.runtime.merkle import verify_multiproof
from solvent.runtime.pallets import system, tasks, timestamp
from solvent.runtime.parameters import BlockParameters
from solvent.runtime.state import Map, Value
from solvent.text.files import UnreadableFile

FINALITY_SECONDS = 120.0
"""How long to wait for a value's block to be finalized."""
MAX_AGE_SLOTS = 10
"""A block counts as recent for a minute, or for so many slots on a slow network."""
RETRY_SECONDS = 10.0
"""How long a node may fail to prove anything: it can be catching up after a failover, or have just pruned a state."""
POLL_SECONDS = 1.0
"""The shortest time between two requests for the latest finalized block."""
MAX_PROBES = 3
"""How many probes one client pays for to measure its clock. A node could ask for them without end."""

T = TypeVar("T")

_creating = threading.Lock()


def read_proven(
    chain: Reader, descriptor: Map[Any, Any], keys: Sequence[Any], may_be_old: Callable[[Any], bool] = lambda _: False
) -> list[Any]:
    """Return entries of a map as a recent finalized block has them, once the latest changes are final.

    :param may_be_old: Returns whether an entry gives nobody a key. If none does, the block may be of any age.
    :raises UnknownNetwork: The node names another genesis than expected.
    :raises BadAnswer: A proof is invalid, or its block is too old (`StaleHead`).
    :raises NotFinalized: The changes were not finalized in time.
    """
    claimed = [chain.read(descriptor, key) for key in keys]
    prover = _find_prover(chain)
    if prover is None:
        return claimed
    return prover.prove(descriptor, keys, lambda values: values == claimed, may_be_old)


def require_proven(chain: Reader, descriptor: Map[Any, Any], key: Any, holds: Callable[[Any], bool]) -> None:
    """Wait until a finalized block proves something that was read of an entry. Raises as `read_proven` does.

    The block may be of any age, so a wrong clock cannot make a worker miss a duty. Use this only where it is harmless
    to act on what was true once.

    :param holds: Returns whether an existing entry is as it was read.
    """

    def is_confirmed(values: list[Any]) -> bool:
        return values[0] is not None and holds(values[0])

    prover = _find_prover(chain)
    if prover is not None and not is_confirmed(prover.prove(descriptor, [key], is_confirmed, lambda _: True)):
        raise BadAnswer(
            f"the finalized chain contradicts the node's {descriptor.pallet}.{descriptor.name}: the entry has just "
            "changed, or the node lies; if this recurs, use another node"
        )


def read_confirmed(chain: Reader, read: Callable[[Reader], T], subject: str) -> T:
    """Return what ``read`` finds in one finalized block, once the latest changes are final. Raises as `read_proven`.

    The block may be of any age, as for `require_proven`.

    :param subject: What is read, for a message.
    """
    claimed = read(chain)
    prover = _find_prover(chain)
    if prover is None:
        return claimed
    return prover.confirm(lambda head: read(prover.state_at(head)), lambda found: found == claimed, subject)


def read_finalized(chain: Reader, read: Callable[[Reader], T], subject: str) -> T:
    """Do as `read_confirmed`, without waiting for the latest changes."""
    prover = _find_prover(chain)
    if prover is None:
        return read(chain)
    return prover.confirm(lambda head: read(prover.state_at(head)), lambda _: True, subject)


def measure_clock(chain: Reader, sender: Sender, secret_key: bytes) -> None:
    """Let `read_proven` recognize recent blocks although this machine's clock is ahead. Only then it costs a fee.

    It sends a *probe*, a call with random bytes. The finalized block that has those bytes cannot be older than they
    are, whatever the node does.
    """
    with suppress(UnknownNetwork):  # nothing is proven there, at any age
        prover = _find_prover(chain)
        if prover is not None:
            prover.measure_clock(sender, secret_key)


def read_task(chain: Reader, task_id: bytes) -> tasks.Task | None:
    """Read a task, and check its spec against its id, which needs no proof. Raises `BadAnswer`."""
    task: tasks.Task | None = chain.read(tasks.TASKS, task_id)
    if task is not None and tasks.compute_task_id(task.spec) != task_id:
        raise BadAnswer(f"the node sent a spec that does not hash to task {hex_of_bytes(task_id)}; use another node")
    return task


def is_development_chain(chain: Reader) -> bool:
    """Return whether the expected genesis is that of a chain with one author. Raises `UnknownNetwork`."""
    return _find_prover(chain) is None


def require_expected_network(chain: Reader) -> None:
    """Raise `UnknownNetwork` if nothing could be proven here, since the node names another genesis than expected."""
    if isinstance(chain, Client) and (doubt := _attach_prover(chain).doubt):
        raise UnknownNetwork(doubt)


def require_named_network(chain: Reader) -> None:
    """Raise `UnknownNetwork` unless the user has named the node's genesis. Call it before a key is shared or opened.

    Duties that follow from that need no name, so that a lost record costs no stake.
    """
    require_expected_network(chain)
    if not isinstance(chain, Client):
        return
    prover = _attach_prover(chain)
    # Where anybody can sign blocks, a name would protect nothing. Such a chain on this machine is the user's own.
    if prover.is_named() or (is_on_loopback(chain) and prover.is_for_trials):
        return
    raise UnknownNetwork(
        f"private tasks need a network that you have named, and only the node at {chain.active_url} says that its "
        f"genesis is {hex_of_bytes(chain.genesis_hash())}. Get the join URL or the genesis hash from the network's "
        f"founder, not from this node, and set {GENESIS_VARIABLE} to it"
    )


def expect_development_chain(chain: Reader) -> None:
    """Have proven reads fail on any other chain. Call it if only the node's word led to a well-known secret key."""
    if isinstance(chain, Client):
        _attach_prover(chain).expects_development = True


def note_network(chain: Reader) -> None:
    """Remember a voting network at first sight, and warn if its URL had another. This needs no proof."""
    if not isinstance(chain, Client):
        return
    try:
        prover = _attach_prover(chain)
        if not prover.doubt and not chain.read(system.PARAMETERS).block.instant_finality:
            prover.remember()
    except UnreadableFile as error:  # no reason to hold up a public task
        logger.warning("%s", error)


def _find_prover(chain: Reader) -> Prover | None:
    """Return the prover of a node's answers; None on a development chain, or for a chain within this process."""
    if not isinstance(chain, Client):
        return None
    prover = _attach_prover(chain)
    if prover.expects_development and (prover.doubt or not prover.blocks.instant_finality):
        raise BadAnswer(
            f"the node at {chain.active_url} calls itself a development chain, but a voting network is expected "
            "there, and anybody could read a private task of the default account; pass `account`"
        )
    if prover.doubt:
        raise UnknownNetwork(prover.doubt)
    if prover.blocks.instant_finality:
        return None
    prover.remember()
    return prover


def _attach_prover(client: Client) -> Prover:
    with _creating:
        if client._prover is None:
            client._prover = Prover(client)
        prover: Prover = client._prover
        return prover


class _ClockReading(NamedTuple):
    """This machine's two clocks at one moment, and the latest that the chain's time can have been then, in seconds."""

    wall: float
    monotonic: float
    chain: float

    def bound_now(self) -> float:
        """Return the latest that the chain's time can be now."""
        # The wall clock can be set back, and the monotonic one stands still while the machine sleeps.
        return self.chain + max(time.time() - self.wall, time.monotonic() - self.monotonic)


class _ProvenState:
    """The state after a trusted block."""

    def __init__(self, client: Client, head: Header) -> None:
        self._client = client
        self._head = head

    def read(self, descriptor: Value[Any] | Map[Any, Any], key: Any = NO_KEY, at: bytes | None = None) -> Any:
        """Read a storage item as `Client.read` does, and verify it. Raises `BadAnswer`."""
        assert at is None, "only this block is trusted"
        place = storage_key(descriptor, key)
        return decode_entry(descriptor, _fetch_entries(self._client, self._head, {place})[place])


class Prover:
    """Follows one client's finalized chain, from what this machine knows of it. Mutable; any thread may use it."""

    def __init__(self, client: Client) -> None:
        self.expects_development = False
        """Whether the client signs with a development chain's default account."""
        self._client = client
        self._following = threading.Lock()
        self._head: Header | None = None
        self._followed_at = -math.inf
        self._saved: KnownNetwork | None = None
        self._readings: list[_ClockReading] = []
        self._probes = 0

    @cached_property
    def _given(self) -> dict[str, bytes]:
        """The genesis hashes that the user has given to this process, by where they are."""
        given = {GENESIS_VARIABLE: read_given_genesis(), "the join URL": self._client._transport.join_hash}
        return {source: genesis for source, genesis in given.items() if genesis}

    def is_named(self) -> bool:
        """Return whether the user has named the genesis, now or earlier. Check `doubt` first."""
        return bool(self._given) or any(known.is_named for known in self._recall())

    @property
    def is_for_trials(self) -> bool:
        """Whether the genesis is that of a development chain, or of a built-in network whose keys everybody knows."""
        return self._client.genesis_hash() in TRIAL_NETWORKS or self.blocks.instant_finality

    @cached_property
    def doubt(self) -> str:
        """Why the node's network is not the expected one; empty if it is. The first use logs that."""
        claimed = self._client.genesis_hash()
        contradicting = [source for source, genesis in self._given.items() if genesis != claimed]
        known = {} if self._given else recall_networks(split_urls(self._client.url))
        # Without a checkpoint, a node can forge any proof of a trial network, so it gains nothing by naming another.
        forgeable = () if read_given_hash(CHECKPOINT_VARIABLE) else TRIAL_NETWORKS
        binding = {file: network.genesis for file, network in known.items() if network.genesis not in forgeable}
        if contradicting:
            expected = f"{contradicting[0]} names {hex_of_bytes(self._given[contradicting[0]])}. Use another node"
        elif binding and claimed not in binding.values():
            expected = (
                f"this machine saw {hex_of_bytes(next(iter(binding.values())))} there. If its founder confirms that "
                f"the network was founded again, {_advise_forgetting(binding)}"
            )
        else:
            return ""
        doubt = f"the node at {self._client.active_url} names the genesis {hex_of_bytes(claimed)}, but {expected}"
        logger.warning("This network is not trusted with results or private tasks, because %s.", doubt)
        return doubt

    @cached_property
    def light(self) -> LightClient:
        """The light client, which resumes from the latest validator set that was verified here."""
        checkpoint = read_given_hash(CHECKPOINT_VARIABLE)
        sets = [known.trusted for known in self._recall() if known.trusted and checkpoint in (b"", known.checkpoint)]
        trusted = max(sets, key=lambda known: known.number, default=None)
        return LightClient(self._client, self._client.genesis_hash(), checkpoint or None, trusted, math.inf)

    @cached_property
    def blocks(self) -> BlockParameters:
        """The block parameters of the verified genesis."""
        return system.parameters(self.light._first_state()).block

    @property
    def _max_age(self) -> float:
        return max(MAX_AGE_SECONDS, MAX_AGE_SLOTS * self.blocks.slot_milliseconds / 1000)

    def _measure_age(self, milliseconds: int) -> float:
        """Return the age in seconds of a block with this timestamp."""
        now = min([time.time(), *(reading.bound_now() for reading in self._readings)])
        return now - milliseconds / 1000

    def measure_clock(self, sender: Sender, secret_key: bytes) -> None:
        """Read the chain's time from the block of a new probe, if even the node's best block seems old."""
        age = self._measure_age(self._client.read(timestamp.NOW))
        if age <= self._max_age / 2 or self._probes >= MAX_PROBES:  # the other half is for finality
            return
        self._probes += 1
        logger.warning(
            "The node's best block is %.0f seconds old by this machine's clock. Checking the time, for one "
            "transaction fee; correct the clock if it is ahead.",
            age,
        )
        wall = time.time()
        monotonic = time.monotonic()
        token = secrets.token_bytes(32)
        outcome = _send_probe(sender, secret_key, token)
        if not outcome.block_hash:  # its dry run has failed
            return
        with suppress(BadAnswer, RpcFailed):  # as after a reorganization; the clock then decides alone
            slot_end = self._prove_time(token, outcome.block_number) + self.blocks.slot_milliseconds
            self._readings.append(_ClockReading(wall, monotonic, slot_end / 1000))

    def _prove_time(self, token: bytes, number: int) -> int:
        """Return the timestamp of the finalized block ``number``. Raises `BadAnswer` unless it has ``token``."""
        deadline = time.monotonic() + FINALITY_SECONDS
        while (head := self._follow()).number < number:
            if time.monotonic() >= deadline:
                raise NotFinalized(
                    f"block {number} was not finalized within {FINALITY_SECONDS:g} seconds; try again, or use "
                    "another node"
                )
            time.sleep(POLL_SECONDS)
        ancestors = takewhile(lambda header: header.number >= number, fetch_ancestors(self._client, head))
        block = [head, *ancestors][-1]
        if not any(token in extrinsic for extrinsic in _fetch_body(self._client, block)):
            raise BadAnswer(f"block {block.number} does not have the probe")
        entries = _fetch_entries(self._client, block, {timestamp.NOW.key})
        milliseconds: int = decode_entry(timestamp.NOW, entries[timestamp.NOW.key])
        return milliseconds

    def _recall(self) -> list[KnownNetwork]:
        known = recall_networks(split_urls(self._client.url)).values()
        return [network for network in known if network.genesis == self._client.genesis_hash()]

    def remember(self) -> None:
        """Record the genesis, unless that was done."""
        if self._saved is None:
            self._saved = KnownNetwork(self._client.genesis_hash(), is_named=self.is_named())
            if self._given:
                confirm_network(self._client.active_url, self._saved.genesis)
            elif not self._recall():
                remember_network(self._client.active_url, self._saved)

    def prove(
        self,
        descriptor: Map[Any, Any],
        keys: Sequence[Any],
        is_awaited: Callable[[list[Any]], bool],
        may_be_old: Callable[[Any], bool],
    ) -> list[Any]:
        """Return proven entries as soon as they are the awaited ones, or the node's present best block is final."""
        read = partial(self._read_at, descriptor=descriptor, keys=keys, may_be_old=may_be_old)
        return self.confirm(read, is_awaited, f"{descriptor.pallet}.{descriptor.name}")

    def state_at(self, head: Header) -> Reader:
        """Return a reader of the state after a trusted block."""
        return _ProvenState(self._client, head)

    def confirm(self, read: Callable[[Header], T], is_awaited: Callable[[T], bool], subject: str) -> T:
        """Return what ``read`` finds at the latest finalized block, waiting as `prove` does."""
        best = self._client.header().number
        began = proven_at = time.monotonic()
        while True:
            try:
                head = self._follow()
                found = read(head)
            except RateLimited:
                raise
            except (BadAnswer, RpcFailed) as error:
                if time.monotonic() >= proven_at + RETRY_SECONDS:
                    raise self._explain(subject, error) from None
            else:
                proven_at = time.monotonic()
                if is_awaited(found) or head.number >= best:
                    return found
                if proven_at >= began + FINALITY_SECONDS:
                    raise NotFinalized(
                        f"a change of {subject} in block {best} or before was not "
                        f"finalized within {FINALITY_SECONDS:g} seconds; try again, or use another node"
                    )
            time.sleep(POLL_SECONDS)

    def _explain(self, subject: str, error: SolventError) -> BadAnswer:
        problem = f"the node has no valid proof of {subject}: {error}"
        if isinstance(error, StaleHead):
            return StaleHead(problem)
        if self.light.trusted is None and read_given_hash(CHECKPOINT_VARIABLE):
            return BadAnswer(f"{problem}. Check {CHECKPOINT_VARIABLE}, from which proofs start")
        files = recall_networks(split_urls(self._client.url))
        advice = f" or, if the network was restarted from genesis, {_advise_forgetting(files)}" if files else ""
        return BadAnswer(f"{problem}. Use another node{advice}")

    def _follow(self) -> Header:
        """Return the latest finalized header, and record each new validator set."""
        with self._following:
            if self._head is None or time.monotonic() >= self._followed_at + POLL_SECONDS:
                self._head = self.light.follow()
                self._followed_at = time.monotonic()
                self._save_validators()
            return self._head

    def _save_validators(self) -> None:
        trusted = self.light.trusted
        saved = self._saved.trusted if self._saved else None
        if trusted is None or (saved is not None and saved.set_id == trusted.set_id):
            return
        self._saved = KnownNetwork(
            self.light.genesis_hash, trusted, read_given_hash(CHECKPOINT_VARIABLE), self.is_named()
        )
        # A network with known keys is for trying things out, and is often started again from the same genesis.
        if not has_known_keys(self.light._first_state()):
            remember_network(self._client.active_url, self._saved)

    def _read_at(
        self, head: Header, descriptor: Map[Any, Any], keys: Sequence[Any], may_be_old: Callable[[Any], bool]
    ) -> list[Any]:
        """Read entries and the block's time with one proof."""
        places = [storage_key(descriptor, key) for key in keys]
        clock = storage_key(timestamp.NOW, NO_KEY)
        entries = _fetch_entries(self._client, head, {clock, *places})
        values = [decode_entry(descriptor, entries[place]) for place in places]
        age = self._measure_age(decode_entry(timestamp.NOW, entries[clock]))
        if age > self._max_age and not all(map(may_be_old, values)):
            raise StaleHead(
                f"the node's latest finalized block is {age:.0f} seconds old, and at most {self._max_age:g} are "
                "allowed; check this machine's clock, or use another node"
            )
        return values


def _advise_forgetting(files: Iterable[Path]) -> str:
    return f"run `{shlex.join(['rm', *map(str, files)])}` and start again"


def _send_probe(sender: Sender, secret_key: bytes, token: bytes) -> Outcome:
    """Put random bytes into a block, with a call that does nothing but pay its fee."""
    if not isinstance(secret_key, ProxySeed):
        return send_and_wait(sender, secret_key, "system", system.Remark(token))
    # A proxy may sign no remark, so it cancels a task that does not exist. That fails, and so would a dry run.
    return resend_if_usurped(lambda: sender.wait(sender.submit(secret_key, "tasks", tasks.Cancel(token))))


def _fetch_body(client: Client, header: Header) -> list[bytes]:
    """Return the verified extrinsics of a trusted block. Raises `BadAnswer`."""
    answer = client.call("chain_getBlock", hex_of_bytes(header_hash(header)))
    try:
        body = [bytes_of_hex(extrinsic) for extrinsic in answer["block"]["extrinsics"]]
    except (LookupError, TypeError, ValueError):
        raise BadAnswer("the node sent a malformed block") from None
    if not body or extrinsics_root(body) != header.extrinsics_root:
        raise BadAnswer(f"the node's extrinsics do not match block {header.number}")
    return body


def _fetch_entries(client: Client, head: Header, places: set[bytes]) -> dict[bytes, bytes | None]:
    """Return the verified values of storage keys after a trusted block. Raises `BadAnswer`."""
    asked = [[hex_of_bytes(place) for place in sorted(places)], hex_of_bytes(header_hash(head))]
    change_sets, proof = client.batch([("state_queryStorageAt", asked), ("state_getReadProof", asked)])
    try:
        changes = change_sets[0]["changes"]
        entries = {bytes_of_hex(key): None if value is None else bytes_of_hex(value) for key, value in changes}
    except (LookupError, TypeError, ValueError):
        raise BadAnswer("the node sent malformed storage values") from None
    if entries.keys() != places or not verify_multiproof(head.state_root, entries, decode_proof(proof)):
        raise BadAnswer(f"the node's storage proof does not match block {head.number}")
    return entries
