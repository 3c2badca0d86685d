"""The dispute game (an interactive fraud proof) as pure functions: its moves, levels and final on-chain step.

A *defender* claims that a job ends in a certain state, and a *challenger* denies it. They descend Merkle trees to the
first leaf on which they differ, until what is left is small enough for the chain to compute. This package decides only
who is right. Clocks, bonds and slashes are in `solvent.runtime.pallets.disputes`.

A game's `moves.Phase` says which move is due::

    phase         party       move           next
    segment_root  defender    SegmentRoot    descend the segment's states, to step_root
    step_root     defender    StepRoot       descend the step's values; then a value's chunks, to chunk,
                                             or the next state's tensors, to pack_opening
    chunk         defender    PostChunk      element
    element       challenger  SelectElement  trace_root; group if the element's recipe has only one group
    trace_root    defender    TraceRoot      descend the element's register trace, to group
    group         defender    PostGroup      a verdict; operand if the result follows from posted operands
    operand       challenger  SelectOperand  opening
    opening       defender    OpenOperand    a verdict
    pack_opening  defender    OpenValue      a verdict

To *descend* a tree, the phases ``reveal`` (defender) and ``select`` (challenger) alternate until they reach a leaf.

Read `moves` and `records` for the data, then `game.apply_move`, then `leaf` for the verdicts. `bounds` computes how
many moves and how much replay a game can take, and `parameters` has a network's bonds and clocks.
"""
