"""Graph programs: a training job as data.

A *program* is one step of a job as a static graph in SSA form. Its *values* are numbered: first the inputs, then the
outputs of each node in program order (an operator's internal statistics before its main output). A node may use
only values numbered before it, so a cycle cannot be written down. ``state`` names the values that form the next
state, sorted by name; ``metrics`` names values that are reported but not carried on.

A training program reads exactly the tensors that it leaves: state inputs and next state agree in name, dtype and shape,
so that steps can follow one another. An initialisation program reads none, an evaluation program leaves none, and one
that compares states leaves others than it reads: their jobs have one step.
"""

from __future__ import annotations

from solvent.runtime.codec import Record

MAX_PROGRAM_BYTES = 1024 * 1024
MAX_NODES = 16_384
"""With `MAX_PROGRAM_BYTES` and `check.MAX_INPUTS`, the limits that hold in every mode and runtime version. A program
beyond one of them is *deep* (`check.CheckedProgram.is_deep`), and needs an exact task and runtime version 7."""

MAX_EXACT_PROGRAM_BYTES = 3 * 1024 * 1024
MAX_EXACT_NODES = 65_536
MAX_EXACT_INPUTS = 8_192
"""With the two above, the limits of a deep program, of whose nodes the chain takes at most `MAX_NODES` distinct ones.
A block's weight may bind first."""

INPUT_KINDS = {"state": 1, "batch": 1, "scalar": 1, "key": 1, "noise": 1}
"""What a step may read, and the first runtime version that has it.

``state``: a tensor of the current state, looked up by name. ``batch``: field ``name`` of the step's samples, shape
(batch, *field shape). ``scalar``: f32 of shape (), column ``name`` of the task's table of step scalars. ``key``: u32 of
shape (2,), the task's Philox key. ``noise``: a second one, of perturbed replays (``tolerance.py``).
"""


class Input(Record):
    """One typed input of a step."""

    kind: str
    """One of `INPUT_KINDS`."""
    name: str
    """The name of the state tensor, sample field or step scalar that it reads."""
    dtype: str
    """The type of its elements."""
    shape: tuple[int, ...]
    """Its dimensions."""


class Node(Record):
    """One application of an operator."""

    op: str
    """The operator's name in `operators.OPERATORS`."""
    attributes: tuple[int, ...]
    """Integer parameters, whose meaning the operator defines."""
    inputs: tuple[int, ...]
    """The numbers of the values that it reads."""


class Named(Record):
    """A value that leaves the step under a name."""

    name: str
    """The name of the state tensor or metric."""
    value: int
    """The value's number."""


class Program(Record):
    """One step of a job. `solvent.runtime.vm.check.check_program` validates it before anything is paid or allocated."""

    version: int
    """The format's version, which must be `check.PROGRAM_VERSION`."""
    inputs: tuple[Input, ...]
    """What the step reads. These are its first values."""
    nodes: tuple[Node, ...]
    """The operator applications. Each reads only earlier values."""
    state: tuple[Named, ...]
    """The values that form the next state, sorted by name."""
    metrics: tuple[Named, ...]
    """The values that are reported, and not carried to the next step."""
