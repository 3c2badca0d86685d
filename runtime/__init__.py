"""The runtime: the deterministic state-transition function (state, block) -> (state, events), in integers and bytes.

Solvent is a market for training neural networks on untrusted machines. Training is bit-exact, so a replay either
matches or shows a fault. If two parties disagree, an interactive fraud proof narrows the difference down to a few
scalar operations, which the chain executes. The design follows Substrate: accounts sign *extrinsics*, which call
*pallets*.

Reading order
-------------

1. The terms below.
2. `pallet`: how a pallet declares storage, calls, events, errors and hooks.
3. `executive`: how a block runs them. `deadlines`: how something happens when nobody makes a call.
4. `pallets`: the life of a task, and which pallet answers which question.
5. `dispute`: the fraud proof. `vm`: the programs that it is about.

Terms
-----

- A *submitter* pays for a *task*, out of an *escrow*. A *solver* trains it, and *verifiers* audit the result. Solvers
  and verifiers are *workers*. A *whistleblower* rechecks audits that passed. *Holders* store data. *Validators* make
  blocks, and do not train.
- A *program* is one training step as a graph. A training *state* is all tensors of model and optimizer; the class
  `state.State` is the chain's storage instead.
- A *segment* is the steps between two *checkpoints*; segment 0 is the initialisation. A *proof* lists the checkpoints'
  Merkle roots.
- An *audit* is one verifier's replay of its segments, and a *board* holds a proof's audits. A *witness* commits to
  state roots from inside those segments, which shows that the verifier replayed them.
- In the *challenge window* after the audits, a *challenger* can commit to a *dispute*, which it opens in the *hearing*.
  The *defender* is whoever made the disputed claim.
- A *demand* requires the solver to make a checkpoint available. A *placement* is a set of files (*blobs*) that a
  committee has signed for.
- A *tolerant* task trains with ordinary kernels, and is judged by its distance from the exact replay. Its *profile*
  measures rounding noise before training.
- A worker's *ask* is its price, and its *bond* its deposit. Each *job* that it is drawn for locks a *stake* out of the
  bond, which a *slash* takes. In `vm` and `dispute`, a job is the computation that a claim is about.
- *Silence* is a missed deadline. The *beacon* is the chain's randomness for draws.
- An *operational* call, such as a move in a dispute, may use the share of each block that tips cannot buy.
- Some encoded names say *rules* for a runtime version, and *figures* for parameters or measurements.

Units
-----

- Amounts are in *units*, 10^9 to a SOLV. Ratios are in *parts* per 10^9.
- *Weight* is the chain's own work, in nanoseconds. *Gas* is training work: a thousand scalar operations in a task's
  price, and a single one in `vm`.
- A *clock height* is a value of `pallets.system.CLOCK`, which follows finality and pauses while blocks are congested
  with operational work.

The other modules
-----------------

- Running a block: `registry` lists the pallets, `validity` admits an extrinsic, `salt` keeps equal calls apart,
  `duties` lets required calls go without a free balance, and `weights` prices calls. `errors` says what each kind of
  failure leads to.
- Storage: `codec` encodes records, `state` stores them, `merkle` and `merkle_range` prove them, and `sweeps` migrates
  large maps.
- Parameters: `parameters`, `market_parameters` (stakes, fines and deadlines), `blob_parameters`,
  `governance_parameters` and `parameter_migration`. `genesis` builds the first state.
- Draws of workers and holders: `sortition` and `random_draws`.
- Training data: `trees` and `commitments` hash it, `encrypted_tensors` encrypts it, and `blob_access` authorises
  uploads.
- Consensus: `block`, `seals` and `lottery` for BABE; `votes`, `voters` and `finality` for GRANDPA.
- Cryptography: `crypto`, `vrf`, `hashing` and `known_answers`.
- `amounts` formats units as SOLV.
- `releases` has the sealed runtime of each released version. The sources here are version
  `pallets.system.RULES_VERSION`.
"""
