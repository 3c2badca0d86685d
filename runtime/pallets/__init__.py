"""The runtime's pallets. `solvent.runtime` defines the terms, and `solvent.runtime.registry` the order of their hooks.

Each pallet's docstring lists its storage, its calls and its states, and says where to start. The state changes in
calls, which accounts sign; in inherents, which a block's author adds; in hooks, which run in every block and enforce
deadlines; and in migrations. A pallet's ``@PALLET.check`` functions state its invariants.

The market, in the order of a task's life
-----------------------------------------

1. `workers`: solvers and verifiers post bonds and asks. `groups` keeps the allowlists of private tasks.
2. `tasks`: a submitter escrows the price, and a solver is drawn, accepts and trains. On a network with holders, `blobs`
   first has them store the data.
3. `proofs`: the solver registers its checkpoints, verifiers audit them, and the challenge window passes.
4. `disputes`: whoever finds a false segment plays the fraud proof against the solver. `jackpot` rewards checking the
   verifiers.
5. If the proof stands, `tasks` pays the workers. If it is refuted, the solver is slashed, and another is drawn while
   the task has attempts left.

Tolerant tasks add three pallets: `profiles` measures noise before training, `reports` takes the verifiers'
measurements, and `magnitudes` disputes how far a segment moved the state.

What happens when
-----------------

- A verifier misses a deadline: the docstring of `proofs`, then `proofs.board.replace_verifier`.
- A solver misses a deadline: `tasks.assignment.process_turns`.
- A party to a dispute stops moving: `disputes.clocks`, then `disputes.outcome`.
- A solver loses a dispute: the docstring of `proofs`, then `proofs.verdicts.conclude`.
- A solver withholds a checkpoint: `disputes.demands`.
- A validator equivocates: `offences`.
- Blocks are too congested to meet a deadline: `system.pace_clock`.

The chain
---------

- Blocks: `system` (with the module `nonces`) and `timestamp`.
- Tokens: `balances`, `transaction_payment` and `treasury`.
- Validators: `session`, `staking`, `offences` and `randomness`.
- Governance: `governance` (bounds and locks), `democracy` (referenda), `council` and `payments` (treasury spending).
- Calls that carry other calls: `utility` (batches) and `proxy` (with the module `caps`).
"""
