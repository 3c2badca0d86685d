"""The last step of a dispute: the only point at which the chain computes instead of comparing hashes.

A leaf is either one group of at most 64 scalar operations on operands that the defender posted, or one operand that
the defender opens against something agreed, or one tensor of a packed state. All three end in a `Verdict` that carries
what was claimed, what the chain computed, and the operations it executed.
"""

from __future__ import annotations

from typing import NamedTuple

from solvent.runtime.codec import Hash, replace
from solvent.runtime.commitments import CHUNK_BYTES, EMPTY_STATE_ROOT, ITEM_BYTES, chunk_count, chunk_leaf, state_leaf
from solvent.runtime.dispute.moves import MAX_OPERANDS, InvalidMove, OpenOperand, Party, PostGroup
from solvent.runtime.dispute.records import Evidence, Game, Operation, Reason, Verdict
from solvent.runtime.errors import VmHalt
from solvent.runtime.trees import verify_path
from solvent.runtime.vm.index import ProgramView
from solvent.runtime.vm.instructions import Address, Recipe
from solvent.runtime.vm.interpreter import Executed, GroupResult, run_group
from solvent.runtime.vm.opcodes import Registers
from solvent.runtime.vm.recipes import element_recipe
from solvent.runtime.vm.types import BITS_OF_KIND, Scalar, TensorType, read_element, scalar_of


class Source(NamedTuple):
    """Where an operand's tensor lies in a tree on which both parties agree."""

    space: str
    """``value``, ``state``, ``data`` or ``scalars``."""
    name: str
    """The tensor's name, for messages. A state's leaf also commits to it."""
    root: Hash
    """The tree's root."""
    width: int
    """The tree's number of leaves, or 0 if ``root`` is the tensor's own."""
    leaf: int
    """The tensor's index in the tree."""
    kind: TensorType
    """The tensor's dtype and shape."""


def global_step(game: Game) -> int:
    """Return the disputed global step, which selects its batch and scalars."""
    return game.claim.job.first_step + game.step - 1


def recipe_of(game: Game, checked: ProgramView) -> Recipe:
    """Return the recipe of the disputed element."""
    return element_recipe(checked, game.claim.job, global_step(game), game.value, game.element)


def holds_element(game: Game, checked: ProgramView, registers: bytes) -> bool:
    """Return whether ``registers`` are well formed, and their register 0 is the claimed element."""
    try:
        held = Registers.from_bytes(registers)
        return bool(held[0] == scalar_of(checked.values[game.value].dtype, game.bits))
    except VmHalt:
        return False


def validate_group(game: Game, move: PostGroup, groups: int) -> None:
    """Raise `InvalidMove` unless the posted group has the parts that its place in the recipe asks for."""
    if game.group == 1 and (move.before or move.before_path):
        raise InvalidMove("the first group starts from the recipe's constants; leave its before and before_path empty")
    if groups == 1 and move.after:
        raise InvalidMove("the only group of a recipe ends in the claimed element; leave its after empty")
    if len(move.operands) > MAX_OPERANDS:
        raise InvalidMove(f"the group has {len(move.operands)} operands; at most {MAX_OPERANDS} are allowed")


def judge_group(game: Game, checked: ProgramView, after: bytes | None) -> Verdict | None:
    """Run the disputed group on the posted operands, and return the verdict.

    Return None if the result is as claimed and there are operands: the challenger must then dispute one of them.

    ``after`` are the claimed registers after the group; if they are malformed, the defender loses. It is None for a
    recipe of one group, whose result is compared with the claimed element alone.
    """
    try:
        result = _run(game, checked)
        claimed = None if after is None else Registers.from_bytes(after)
    except VmHalt as halt:
        evidence = replace(_evidence_at(game, checked), computed=str(halt))
        return Verdict(winner=Party.CHALLENGER, reason=Reason.HALTED, evidence=evidence, trail=game.trail)
    computed = result.registers_after
    agrees = holds_element(game, checked, computed.to_bytes()) if claimed is None else computed == claimed
    if agrees and game.operands:
        return None
    evidence = _evidence_of_result(game, checked, result, claimed)
    if agrees:
        return Verdict(winner=Party.DEFENDER, reason=Reason.NOTHING_TO_DISPUTE, evidence=evidence, trail=game.trail)
    return Verdict(winner=Party.CHALLENGER, reason=Reason.WRONG_RESULT, evidence=evidence, trail=game.trail)


def operand_address(game: Game, checked: ProgramView) -> tuple[Address, str]:
    """Return the address and dtype of the disputed operand, as far as the operands before it are right."""
    return _run(game, checked).addresses[game.operand]


def judge_operand(game: Game, checked: ProgramView, move: OpenOperand) -> Verdict:
    """Compare the disputed operand with what the defender opens. Raises `InvalidMove` if its proof is invalid."""
    result = _run(game, checked)
    address, dtype = result.addresses[game.operand]
    source = source_of(game, checked, address)
    per_chunk = CHUNK_BYTES // ITEM_BYTES[dtype]
    index, within = divmod(address.element, per_chunk)
    _validate_opening(source, index, move)
    opened = scalar_of(dtype, read_element(move.chunk, dtype, within))
    posted = scalar_of(dtype, game.operands[game.operand])
    evidence = replace(
        _evidence_of_operation(game, checked, result, _operation_of_operand(result, game.operand)),
        operand=f"{source.space} {source.name}[{address.element}]",
        claimed=_hexadecimal(posted),
        computed=_hexadecimal(opened),
    )
    if opened != posted:
        return Verdict(winner=Party.CHALLENGER, reason=Reason.WRONG_OPERAND, evidence=evidence, trail=game.trail)
    return Verdict(winner=Party.DEFENDER, reason=Reason.OPERAND_CONFIRMED, evidence=evidence, trail=game.trail)


def judge_pack(game: Game, checked: ProgramView, tensor: Hash) -> Verdict:
    """Compare one leaf of the claimed next state with the value that the program packs there."""
    index = game.cursor.index
    if checked.state:
        name, value, kind = checked.state[index]
        computed = state_leaf(name, kind.dtype, kind.shape, tensor)
    else:
        name = ""
        value = 0
        computed = EMPTY_STATE_ROOT
    agrees = computed == game.cursor.node
    evidence = Evidence(
        step=global_step(game),
        value=checked.step_width - 1,
        operator="pack",
        element=index,
        operation=0,
        opcode="PACK",
        operand=f"value {value} as {name}",
        operands=(f"0x{tensor.hex()}",),
        claimed=f"0x{game.cursor.node.hex()}",
        computed=f"0x{computed.hex()}",
        log=(),
    )
    if agrees:
        return Verdict(winner=Party.DEFENDER, reason=Reason.PACK_CONFIRMED, evidence=evidence, trail=game.trail)
    return Verdict(winner=Party.CHALLENGER, reason=Reason.WRONG_PACK, evidence=evidence, trail=game.trail)


def source_of(game: Game, checked: ProgramView, address: Address) -> Source:
    """Return the tree and leaf at which an address of the disputed step can be opened."""
    job = game.claim.job
    tensor = address.tensor
    if address.space == "value":
        return Source(
            space="value",
            name=f"{tensor}",
            root=game.step_root,
            width=checked.step_width,
            leaf=tensor,
            kind=checked.values[tensor],
        )
    if address.space == "state":
        name, _, kind = checked.start_state[tensor]
        return Source(
            space="state", name=name, root=game.before, width=len(checked.start_state), leaf=tensor, kind=kind
        )
    if address.space == "data":
        fields = job.data.fields
        sample, number = divmod(tensor, len(fields))
        kind = TensorType(fields[number].dtype, fields[number].shape)
        name = f"{fields[number].name} of sample {sample}"
        width = job.data.sample_count * len(fields)
        return Source(space="data", name=name, root=job.data.root, width=width, leaf=tensor, kind=kind)
    kind = TensorType("f32", (job.scalar_rows, len(job.scalar_names)))
    return Source(space="scalars", name=", ".join(job.scalar_names), root=job.scalars_root, width=0, leaf=0, kind=kind)


def _validate_opening(source: Source, index: int, move: OpenOperand) -> None:
    """Raise `InvalidMove` unless the move proves chunk ``index`` of the source's tensor."""
    total = source.kind.bytes
    expected = min(CHUNK_BYTES, total - index * CHUNK_BYTES)
    if len(move.chunk) != expected:
        raise InvalidMove(f"the chunk of {source.space} {source.name} has {len(move.chunk)} bytes; expected {expected}")
    if not verify_path(move.tensor, chunk_count(total), index, chunk_leaf(move.chunk), move.chunk_path):
        raise InvalidMove(f"the Merkle path does not prove chunk {index} of {source.space} {source.name}")
    leaf = move.tensor
    if source.space == "state":
        leaf = state_leaf(source.name, source.kind.dtype, source.kind.shape, move.tensor)
    if source.width:
        is_proven = verify_path(source.root, source.width, source.leaf, leaf, move.tensor_path)
    else:
        is_proven = move.tensor == source.root and not move.tensor_path
    if not is_proven:
        raise InvalidMove(
            f"the Merkle path does not prove the tensor {source.space} {source.name} under {source.root.hex()}"
        )


def _run(game: Game, checked: ProgramView) -> GroupResult:
    registers = Registers.from_bytes(game.registers)
    return run_group(recipe_of(game, checked), game.group, registers, game.operands)


def _hexadecimal(scalar: Scalar) -> str:
    return f"0x{scalar.bits:0{BITS_OF_KIND[scalar.kind] // 4}x}"


def _operation(executed: Executed) -> Operation:
    operands = tuple(_hexadecimal(operand) for operand in executed.operands)
    return Operation(opcode=executed.opcode.name, operands=operands, result=_hexadecimal(executed.result))


def _operator_name(game: Game, checked: ProgramView) -> str:
    node, _ = checked.producer(game.value)
    if node >= 0:
        return checked.nodes[node].op
    source = checked.inputs[game.value]
    return f"{source.kind} {source.name}"


def _evidence_at(game: Game, checked: ProgramView) -> Evidence:
    """Return evidence that names the disputed element, and no operation."""
    claimed = _hexadecimal(scalar_of(checked.values[game.value].dtype, game.bits))
    return Evidence(
        step=global_step(game),
        value=game.value,
        operator=_operator_name(game, checked),
        element=game.element,
        operation=0,
        opcode="",
        operand="",
        operands=(),
        claimed=claimed,
        computed="",
        log=(),
    )


def _evidence_of_operation(game: Game, checked: ProgramView, result: GroupResult, number: int) -> Evidence:
    """Return evidence about operation ``number`` of the executed group."""
    log = tuple(_operation(executed) for executed in result.log)
    operation = recipe_of(game, checked).group_range(game.group)[number]
    shown = log[number]
    return replace(
        _evidence_at(game, checked),
        operation=operation,
        opcode=shown.opcode,
        operands=shown.operands,
        computed=shown.result,
        log=log,
    )


def _evidence_of_result(game: Game, checked: ProgramView, result: GroupResult, claimed: Registers | None) -> Evidence:
    """Return evidence about the last write to the first register in which claim and computation differ."""
    if claimed is None:
        return _evidence_of_operation(game, checked, result, len(result.log) - 1)
    pairs = enumerate(zip(claimed.cells, result.registers_after.cells, strict=True))
    register = next((number for number, (one, other) in pairs if one != other), 0)
    recipe = recipe_of(game, checked)
    writers = [
        number
        for number, operation in enumerate(recipe.group_range(game.group))
        if recipe.instruction(operation).destination == register
    ]
    shown = {"claimed": _hexadecimal(claimed[register]), "computed": _hexadecimal(result.registers_after[register])}
    evidence = replace(_evidence_of_operation(game, checked, result, writers[-1] if writers else 0), **shown)
    if not writers:
        return replace(evidence, opcode="", operands=(), operand=f"register {register}, which the group never writes")
    return evidence


def _operation_of_operand(result: GroupResult, operand: int) -> int:
    """Return the index, within the group, of the operation that loaded a posted operand."""
    consumed = 0
    for number, executed in enumerate(result.log):
        consumed += executed.loaded
        if operand < consumed:
            return number
    raise ValueError(f"operand {operand} of a group that uses {consumed}")
