"""Deterministic network simulation in virtual time, with faults drawn from a seed.

Nodes run the production code of ``chain/``. Time, the network and the disk are simulated. Each seed draws 4 to 7
validators, their stakes, and a mix of these faults:

- Links delay, drop, duplicate and reorder packets, and the network partitions.
- Nodes crash, lose unsynced writes, and join late.
- Validators with under a third of the stake equivocate, withhold blocks, or seal invalid ones.

Authority sets change during a run. Crashes and partitions end about halfway, and ``--harsh`` makes them more frequent.
The other faults continue. The simulation checks that:

- Finalized blocks never conflict, and survive every crash.
- Honest validators never equivocate, penalise each other or get slashed. Validators that they see equivocating within
  the planned slots are slashed.
- Finality resumes. All honest nodes finalize block 60 (by default), and have the state that the header names.

Users send only transfers and staking calls.
"""
