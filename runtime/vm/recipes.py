"""Look up the scalar recipe of any element of a step, which is what a dispute finally executes.

Recipes of node outputs come from the operator table. An input value's element is one MOVE from where the job keeps it:
the start state, a sample of the data source, the table of step scalars; the two Philox keys are constants.
"""

from __future__ import annotations

from solvent.runtime.commitments import element_count
from solvent.runtime.errors import VmHalt
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.instructions import (
    Address,
    Instruction,
    Load,
    Recipe,
    Register,
    straight,
)
from solvent.runtime.vm.job import DataSource, Job
from solvent.runtime.vm.opcodes import Opcode
from solvent.runtime.vm.operators import OPERATORS
from solvent.runtime.vm.philox import key_words
from solvent.runtime.vm.shuffle import sample_index
from solvent.runtime.vm.types import u32


def element_recipe(checked: ProgramView, job: Job, step: int, value: int, element: int) -> Recipe:
    """Return the recipe of one element of a value at a global step. `VmHalt` when there is no such value or element."""
    if not 0 <= value < len(checked.values):
        raise VmHalt(f"value {value} of a step with {len(checked.values)} values")
    tensor = checked.values[value]
    if not 0 <= element < tensor.elements:
        raise VmHalt(f"element {element} of value {value}, a {tensor}")
    node, output = checked.producer(value)
    if node >= 0:
        operator = OPERATORS[checked.nodes[node].op]
        return operator.recipe(checked.application(node, step), output, element)
    kind = checked.inputs[value].kind
    if kind in ("key", "noise"):
        seed = job.seed if kind == "key" else job.noise
        return straight([Instruction(Opcode.MOVE, 0, (Register(1),))], {1: u32(key_words(seed)[element])})
    load = Load(input_address(checked, job, step, value, element), tensor.dtype)
    return straight([Instruction(Opcode.MOVE, 0, (load,))])


def input_address(checked: ProgramView, job: Job, step: int, value: int, element: int) -> Address:
    """Where an element of a state, batch or scalar input lies outside the step."""
    source = checked.inputs[value]
    if source.kind == "state":
        return Address("state", checked.start_index[value], element)
    if source.kind == "scalar":
        if source.name not in job.scalar_names:
            raise VmHalt(f"the job has no step scalar {source.name!r}")
        return Address("scalars", 0, step * len(job.scalar_names) + job.scalar_names.index(source.name))
    row, within = divmod(element, element_count(source.shape[1:]))
    return Address("data", _data_leaf(job.data, source.name, step * job.data.batch_size + row), within)


def _data_leaf(data: DataSource, name: str, position: int) -> int:
    names = [field.name for field in data.fields]
    if name not in names or data.sample_count == 0:
        raise VmHalt(f"the job's samples have no field {name!r}")
    field = names.index(name)
    return sample_index(data, position) * len(data.fields) + field
