"""The evidence in a certificate: headers, finality votes, storage entries with their proofs, and programs.

A training that ran without a chain has only `LocalEvidence`: its publisher's account, which a replay can check.

These records are a file format. Like the runtime's, they never change.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from solvent.runtime import merkle
from solvent.runtime.block import Header
from solvent.runtime.codec import Hash, Record, replace
from solvent.runtime.errors import SolventError
from solvent.runtime.pallets.proofs import Proof
from solvent.runtime.pallets.proofs.settlements import Settlement
from solvent.runtime.pallets.tasks.spec import TaskSpec, compute_task_id, segment_count
from solvent.runtime.state import State

MAX_QUOTED = 200


class InvalidCertificate(SolventError):
    """A certificate is malformed, or does not prove what it or its folder claims. The message names the cause."""

    subject = ""
    """The subject of the claim that this refutes; empty if it is the certificate itself."""

    def __init__(self, message: str) -> None:
        # The cause may come from a parser or from the runtime, which do not quote what they read.
        super().__init__("".join(char if char.isprintable() else ascii(char)[1:-1] for char in message))


class NotChecked(InvalidCertificate):
    """Nothing could be checked, and nothing contradicts the certificate. The message says what is needed."""


def require(condition: object, cause: str) -> None:
    """Raise `InvalidCertificate` with this cause unless the condition holds."""
    if not condition:
        raise InvalidCertificate(cause)


def show_hash(data: bytes) -> str:
    """Format a hash as ``0x`` and hex digits."""
    return "0x" + data.hex()


def count(number: int, noun: str, plural: str = "") -> str:
    """Format a number with its noun, in the singular or plural. The default ``plural`` adds an "s"."""
    return f"{number:,} {noun if number == 1 else plural or noun + 's'}"


def quote(text: str) -> str:
    """Format a stranger's text as a Markdown code span of printable ASCII, which is also safe in a terminal."""
    escaped = text[:MAX_QUOTED].encode("unicode_escape").decode().replace("`", r"\x60")
    if len(text) > MAX_QUOTED:
        escaped += "..."
    return f"`{escaped or ' '}`"


class Entries(Record):
    """Storage keys with their values, and one proof of them all. An empty value stands for an absent key."""

    values: tuple[tuple[bytes, bytes], ...]
    proof: merkle.Proof


class Finalized(Record):
    """A header and the encoded GRANDPA justification that finalizes it, which is empty on a single-author chain.

    A set change may have an encoded `solvent.finality.steps.Skip` instead. Readers that know no skips can then still
    decode the evidence, and report an unknown type of statement rather than a forgery.
    """

    header: Header
    justification: bytes


class Archived(Record):
    """A pruned settlement record and its proof-of-learning. The hash that the chain keeps authenticates both."""

    settlement: Settlement
    proof: Proof


class Evidence(Record):
    """Everything that proves how ``task`` settled.

    ``founders`` are entries of the ``genesis`` state that name the first validators. ``blocks`` are the blocks that
    changed the validator set, unless skipped, and lastly the *proof block*. ``entries`` are from its state: first the
    chain's, then one group for each task of the lineage. ``programs`` are the canonical bytes of programs and of
    step plans (`solvent.certificates.plans`), which the specs and the plans name by their hashes.
    """

    task: Hash
    genesis: Header
    founders: Entries
    blocks: tuple[Finalized, ...]
    entries: tuple[Entries, ...]
    archived: tuple[Archived, ...]
    programs: tuple[bytes, ...]


class PastEntries(Record):
    """Entries from the state of an earlier block, whose hash the chain keeps (`proofs.MILESTONES`)."""

    header: Header
    entries: Entries


class EvidenceWithPast(Evidence):
    """Evidence that also proves pools which the chain has pruned. Its last ``entries`` are the chain's milestones."""

    past: tuple[PastEntries, ...]


class LocalTask(Record):
    """A task that ran without a chain. Its spec's terms for the market mean nothing.

    ``checkpoints`` are state roots, as in a proof: that of the first state, then one for each segment of training.
    A folder never has the inputs of a task that ``is_private``.
    """

    spec: TaskSpec
    checkpoints: tuple[Hash, ...]
    is_private: bool

    @property
    def id(self) -> bytes:
        """The hash of its spec."""
        return compute_task_id(self.spec)

    @property
    def final_root(self) -> bytes:
        """The root of the state in which it ended."""
        return self.checkpoints[-1]

    def stop_at(self, steps: int, root: bytes) -> LocalTask:
        """Return the task that ends after so many of these steps, in the state with this ``root``."""
        spec = replace(self.spec, steps=steps, checkpoint_interval=min(self.spec.checkpoint_interval, steps))
        return LocalTask(spec, (*self.checkpoints[: segment_count(spec) - 1], root), self.is_private)


class LocalEvidence(Record):
    """What a replay needs of ``tasks`` that ran without a chain. The first is certified, and each continues the next.

    Nobody has witnessed any of it. ``programs`` are as in `Evidence`.
    """

    tasks: tuple[LocalTask, ...]
    programs: tuple[bytes, ...]

    @property
    def task(self) -> bytes:
        """The id of the certified task."""
        return self.tasks[0].id


AnyEvidence = Evidence | LocalEvidence


class _Proven:
    """A storage backend that has only the keys whose value or absence was proven."""

    def __init__(self, values: dict[bytes, bytes | None]) -> None:
        self._values = values

    def get(self, key: bytes, /) -> bytes | None:
        require(key in self._values, f"the certificate has no proof of storage key {show_hash(key[:MAX_QUOTED])}")
        return self._values[key]

    def keys(self, prefix: bytes, after: bytes = b"") -> Iterator[bytes]:
        raise InvalidCertificate("a storage proof cannot list keys")


def verify_entries(header: Header, groups: Iterable[Entries]) -> State:
    """Verify storage proofs against a header, and return a state with their entries. Raises `InvalidCertificate`."""
    proven: dict[bytes, bytes | None] = {}
    for group in groups:
        values = {key: value or None for key, value in group.values}
        require(
            len(values) == len(group.values) and merkle.verify_multiproof(header.state_root, values, group.proof),
            f"a storage proof does not match the state root of block {header.number}: a record, such as a spec or an "
            "audit, was changed or comes from another chain",
        )
        proven |= values
    return State(_Proven(proven))
