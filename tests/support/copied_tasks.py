"""The task that an outsider can make of what the chain shows of a private one."""

from __future__ import annotations

from typing import Any

from solvent.runtime.codec import encode, replace
from solvent.runtime.pallets import groups, system, tasks
from solvent.runtime.pallets.tasks.programs import check_bytes
from solvent.runtime.vm.program import Named, Program


def _build_identity(training: bytes) -> bytes:
    """Return the init program that passes a training program's state on unchanged."""
    inputs = tuple(declared for declared in check_bytes(training).program.inputs if declared.kind == "state")
    state = tuple(Named(declared.name, index) for index, declared in enumerate(inputs))
    return encode(Program(1, inputs, (), state, ()))


def copy_task(chain: Any, task_id: bytes, **changes: Any) -> tuple[bytes, tasks.SubmitFor]:
    """Return the id and the call of a task with the same data, start and key boxes, and these changes to its spec."""
    readers = chain.read(groups.READERS, task_id)
    spec = replace(chain.read(tasks.TASKS, task_id).spec, **{"salt": b"copy" * 8, **changes})
    init_program = chain.read(tasks.PROGRAMS, spec.init_program) if spec.init_program else b""
    if spec.base:  # only readers may continue a private task, but anybody may claim to upload the same tensors
        init_program = init_program or _build_identity(chain.read(tasks.PROGRAMS, spec.program))
        spec = replace(spec, base=b"", first_step=0, init_program=check_bytes(init_program).root)
    start_roots = tuple(item.root for item in chain.read(tasks.STARTS, task_id) or ())
    plain = tasks.Submit(encode(spec), chain.read(tasks.PROGRAMS, spec.program), init_program, start_roots)
    counted = tasks.SubmitCounted(plain, tasks.count_distinct(plain, chain.read(system.PARAMETERS).market))
    return tasks.compute_task_id(spec), tasks.SubmitFor(counted, "", readers.keys, readers.start, readers.publics[0])
