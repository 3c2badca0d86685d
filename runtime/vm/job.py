"""Jobs and claims. A job maps (program, start state root, inputs, steps) to an end state root.

Initialisation, training and the comparison of states are all jobs, and a claim on any of them is disputed by the
same game (`solvent.runtime.dispute`).
"""

from __future__ import annotations

from solvent.runtime.codec import U63, U64, Hash, Record

SHUFFLE_ROUNDS = 24


class Field(Record):
    """One field of every sample: e.g. ``pixels`` u8 (784,) or ``label`` i32 ()."""

    name: str
    """The name by which a program's ``batch`` input reads it."""
    dtype: str
    """The type of its elements."""
    shape: tuple[int, ...]
    """Its shape in one sample."""


class DataSource(Record):
    """Where batches come from: the root over (sample, field) tensor roots, and the order samples are taken in.

    Row r of step t is position p = t * batch_size + r; in epoch p // sample_count, sample
    ``shuffle.sample_at(p % sample_count, ...)`` with a key derived from ``order_seed`` and the epoch.
    """

    root: Hash
    """The Merkle root of the tensor roots of all fields, sample by sample."""
    sample_count: U63
    """The number of samples."""
    fields: tuple[Field, ...]
    """The fields that every sample has."""
    order_seed: Hash
    """The seed of each epoch's shuffle."""
    batch_size: U63
    """The samples in one step."""


class Job(Record):
    """Everything that determines a segment's end state."""

    program: Hash
    """The root of the program of one step."""
    start: Hash
    """The root of the start state."""
    first_step: U63
    """The *global step* at which the job starts. Global steps select each step's batch and scalars. They count from 0,
    but a continued task may start at a later one."""
    steps: U63
    """The number of steps."""
    seed: U64
    """The Philox key, as the words (seed & 0xffffffff, seed >> 32)."""
    data: DataSource
    """The samples and their order."""
    scalar_names: tuple[str, ...]
    """The columns of the table of step scalars."""
    scalars_root: Hash
    """The tensor root of that table, an f32 tensor of shape (scalar_rows, len(scalar_names))."""
    scalar_rows: U63
    """The rows of that table. Global step t reads row t."""
    noise: U64
    """A second Philox key, for the perturbed replays of tolerant mode; 0 in any other job."""


class Claim(Record):
    """The statement that running ``job`` ends in the state with root ``end``."""

    job: Job
    """The computation that is claimed."""
    end: Hash
    """The claimed state root after its last step."""
