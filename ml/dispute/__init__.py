"""The players of the interactive fraud proof, which compute their moves from their own replay.

A *tracer* is a party's replay of one segment; `Defender` and `Challenger` turn it into moves. Give both sides the
same program and inputs and one of them a wrong value anywhere, and the game ends against that side.

A player keeps these in a temporary file until the task ends, in the task's folder or, on a cluster, in the machine's
temporary folder:

- a disputed segment's state roots and tree, about 70 bytes a step;
- an opened tensor's tree, 1/128 of the tensor;
- a disputed element's trace, 5 to 50 bytes an operation;
- the start state of a segment that another dispute displaces;
- without ``recompute``, up to 256 MiB of states a segment, which shorten replays, and the values of a displaced step.
"""

from solvent.ml.dispute.challenger import Challenger
from solvent.ml.dispute.defender import Defender
from solvent.ml.dispute.tracer import ElementTracer, Tracer, Trees

__all__ = ["Challenger", "Defender", "ElementTracer", "Tracer", "Trees"]
