"""The players of the interactive fraud proof, which compute their moves from their own replay.

A *tracer* is a party's replay of one segment; `Defender` and `Challenger` turn it into moves. Give both sides the
same program and inputs and one of them a wrong value anywhere, and the game ends against that side.
"""

from solvent.ml.dispute.challenger import Challenger
from solvent.ml.dispute.defender import Defender
from solvent.ml.dispute.tracer import ElementTracer, Tracer, Trees

__all__ = ["Challenger", "Defender", "ElementTracer", "Tracer", "Trees"]
