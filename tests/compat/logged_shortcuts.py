"""The ``solvent`` command, which also prints the shortcuts in each run of the C kernels that takes any."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from solvent.cli.main import main
from solvent.ml.exact import kernels
from solvent.ml.exact.backend import Instruction


def name_shortcuts(instructions: Sequence[Instruction]) -> Iterator[str]:
    for instruction in instructions:
        if instruction.op == "attention":
            yield "fused attention"
        elif instruction.op == "guard_labels":  # only a loss whose logits are computed once has it
            yield "skipped rows"
        elif instruction.op == "matmul" and instruction.scalars[2:3] == (1,):
            yield "bfloat16 in place"


class LoggedInstructions(kernels.PlacedInstructions):
    def __init__(self, instructions: Sequence[Instruction], addresses: Sequence[int]) -> None:
        super().__init__(instructions, addresses)
        self.instructions = instructions

    def run(self, pool: kernels.Pool, instruction_set: str, first: int, last: int, step: int) -> None:
        super().run(pool, instruction_set, first, last, step)
        if taken := set(name_shortcuts(self.instructions[first:last])):
            print(f"step {step} took {', '.join(sorted(taken))}", flush=True)


if __name__ == "__main__":
    kernels.PlacedInstructions = LoggedInstructions
    main()
