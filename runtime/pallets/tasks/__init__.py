"""Tasks pallet: training tasks from submission to settlement, and the escrow that pays for them.

A *submitter* pays for a task, a *solver* trains it, and *verifiers* audit the solver's proof. This pallet prices the
task, draws its solver and makes its payments. The proofs pallet decides whether the proof stands.

**Start with** `storage.Task`, then `lifecycle`, which has most transitions below. For a missed deadline, read `duties`
and `accounting.fine_worker`. For a lost dispute, read `accounting.slash_worker`.

Storage
-------
- `TASKS`: each task's spec, price, status, escrow and payments, by its id, which is the hash of its spec.
- By program root: the `PROGRAMS` that tasks run, their `SUMMARIES`, `INDEXES`, `DISTINCT` nodes, `RECOMPUTATION` time
  and number of `USES`.
- For plans: the `PLANS` by their roots, the `FACTS` of their programs, `STORED_UNTIL` and its `EXPIRIES`, and each
  task's `SEGMENT_OPERATIONS`.
- The roots of the programs that are derived for a tolerant task: `AUDIT_PROGRAMS` and `DERIVED`.
- `DRAWABLE`: the waiting tasks whose beacon is fixed. `PASSED`: the workers that were away, or lacked the data.
- Fixed at submission: `OPTIONS`, `REQUIREMENTS`, `STARTS`, `NEEDS`, `FOOTPRINTS`, `RESERVES`,
  `FROZEN`, `MODELS` and `TERMS`.
- `KEPT_MODELS`: the placement of each proof's model.
- For clients and workers only: `NAMES`, `LOCATIONS`, `PROGRESS` and `CURVES`.
- Queues: `LOOKS` and `RETRIES` of waiting tasks, `TURNS` of draws and deadlines, `SILENCE_CHECKS` of solvers, and
  `ENDED` of tasks to prune.
- History: the `EDITION` of the market parameters and the `FORMER` ones, the block after which the chain was `UPGRADED`
  to runtime version 4, the sweep over the `OLD` tasks of version 1, and version 7's `REQUIRED_AT`.

Calls
-----
- Anybody: ``submit`` and ``submit_counted`` (`calls`), ``submit_for`` (`private`), ``submit_with_options``,
  ``submit_with_requirements``, ``submit_with_frozen`` and ``submit_with_plan`` (`options`). All go through
  `calls.enter`. Before the last, ``store_program`` (`stored_programs`).
- The submitter: ``place_data``, ``place_unhosted`` and ``cancel`` (`calls`, `placing`), ``locate`` (`locations`),
  ``name`` (`names`).
- The solver: ``accept``, ``decline`` and ``heartbeat`` (`calls`), ``attach_losses`` (`curves`).

States
------
==================  =========  ========================================================  ===========================
from                to         when                                                      where
==================  =========  ========================================================  ===========================
(new)               pooled     an exact task is submitted                                `lifecycle.enter_pool`
(new)               profiling  a tolerant task is submitted                              `lifecycle.seek_profile`
profiling           profiling  the verifier declines, misses a deadline or is refuted    `lifecycle.seek_profile`
profiling           pooled     the profile stands, and finds the task fit                `lifecycle.enter_pool`
profiling           failed     the profile stands, and finds the task unfit              `lifecycle.fail`
profiling, pooled   expired    nobody accepts it within a week                           `assignment`
profiling, pooled   cancelled  the submitter cancels                                     `calls.cancel`
pooled              assigned   a solver is drawn                                         `assignment`
assigned            training   the solver accepts                                        `calls.accept`
assigned            cancelled  the submitter cancels, and compensates the solver         `calls.cancel`
assigned            pooled     the solver declines                                       `lifecycle.pass_on`
assigned, training  pooled     the solver misses its deadline                            `assignment.process_turns`
training            pooled     the solver stays away, and another can take over          `silence`
training            proved     the solver registers its proof                            proofs pallet
proved              auditing   a verifier is drawn                                       proofs pallet
proved, auditing    disputed   a claim is contested; back again when none is             proofs pallet
(with a proof)      pooled     the proof is void                                         `lifecycle.drop_solver`
(with a proof)      settled    the proof outlasts its challenge window and all disputes  `lifecycle.settle`
==================  =========  ========================================================  ===========================

Two limits end a task that would otherwise wait again. It has *failed* once ``maximum_attempts`` solvers were dropped
(`lifecycle.drop_solver`). It has *expired* if too many workers have declined it (`lifecycle.wait_again`). A worker
that was away or lacked the data counts towards neither (`lifecycle.pass_over`).

Other modules
-------------
- What a task is: `spec`, `programs`, `outlines`, `start_states`, `frozen`, `models`, `size_limits`, `tolerance`.
- What it costs: `pricing`, `minimum_prices`, `window`, `speed`, `terms`.
- What its workers lock, and what that deters: `stakes`, `reserves`, `assurance`.
- Who can be drawn: `eligibility`, `candidates`, `pool`, `footprints`, `required_version`.
- What is deleted after its end: `pruning`.
"""

# Every import is a re-export. Do not sort them: hooks run in the order in which their modules are imported.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS, Footprint, compute_footprint, filter_by_footprint
from solvent.runtime.pallets.tasks.assignment import (
    DRAWS, LATER_STAGES, next_draw, process_looks, process_turns,
)
from solvent.runtime.pallets.tasks.assurance import FULL, SAMPLED, Assurance, assurance_of, describe_assurance
from solvent.runtime.pallets.tasks.calls import (
    HAS_PROOF, Accept, Cancel, Decline, Heartbeat, Submit, SubmitCounted, awaits_solver, count_distinct,
    most_distinct, require_solver, validate_submission, weigh_submission,
)
from solvent.runtime.pallets.tasks.candidates import Candidates
from solvent.runtime.pallets.tasks.private import SubmitFor, may_audit_own
from solvent.runtime.pallets.tasks.duties import DEFENCES, DUTIES, Defence, Duty
from solvent.runtime.pallets.tasks.lifecycle import (
    accept_by, drop_solver, enter_pool, fail, lacks_data, pass_over, put_task, require_status, require_task,
    retry_after, seek_profile, set_status, settle, wait_again,
)
from solvent.runtime.pallets.tasks.pruning import PRUNERS, forget_tasks, use_derived
from solvent.runtime.pallets.tasks.size_limits import require_storable
from solvent.runtime.pallets.tasks.locations import Locate
from solvent.runtime.pallets.tasks.inputs import KEEPING_SINCE, has_data, needs_placement
from solvent.runtime.pallets.tasks.placing import PlaceData, PlaceUnhosted, list_inputs
from solvent.runtime.pallets.tasks.accounting import (
    SlashSplit, compute_winner_share, escrow_reason, fine_worker, list_open, record_payment, record_slash, pay,
    slash_worker,
)
from solvent.runtime.pallets.tasks.names import NAMES, NAMES_SINCE, BadName, Name, Named
from solvent.runtime.pallets.tasks.required_version import required_version_of, newest_feature, require_feature
from solvent.runtime.pallets.tasks.pricing import (
    Estimate, carried_bytes, estimate, list_segment_operations, minimum_training_blocks, replayed_gas, segment_gas,
    skew_of,
)
from solvent.runtime.pallets.tasks.programs import (
    check_weight, checked_program, find_program, store_derived_program, state_root_of, weigh_check, weigh_program,
    first_program, weigh_tensors,
)
from solvent.runtime.pallets.tasks.reserves import dispute_bond, longest_replay, reservation_of
from solvent.runtime.pallets.tasks.spec import (
    EXACT, NO_OPTIONS, OPTIONS_SINCE, TOLERANT, Mode, Options, SpecError, TaskSpec, claim_of, first_segment,
    segment_count, segment_job, segment_steps, compute_task_id, validate_bounds, validate_programs,
)
from solvent.runtime.pallets.tasks.start_states import require_base
from solvent.runtime.pallets.tasks.stakes import enough_audits, required_stake
from solvent.runtime.pallets.tasks.storage import (
    AUDIT_PROGRAMS, INDEXES, LOCATIONS, NEEDS, OPTIONS, OVER, PALLET, PROFILING, PROGRAMS, PROGRESS, STARTS, SUMMARIES,
    SWEPT, TASKS, TURNS,
    AcceptanceMissed, Accepted, Assigned, AuditPrograms, BadLocation, BadProgress, Cancelled, Continued, DuplicateTask,
    Expired, Failed, InvalidProgram, InvalidSpec, Located, Location, MarketFull, NotTheSolver, NotTheSubmitter, Paid,
    Payment, PaymentRole, Pooled, ProfileSought, Progress, Progressed, Settled, StatusChanged, Submitted, Task,
    TaskStatus, TrainingMissed, UnknownTask, WrongBase, WrongStatus, kept_until, options_of,
)
from solvent.runtime.pallets.tasks.terms import change_market, terms_of
from solvent.runtime.pallets.tasks.curves import CURVES, CURVES_SINCE, MAXIMUM_CURVE_STEPS, AttachLosses
from solvent.runtime.pallets.tasks.options import (
    SubmitWithFrozen, SubmitWithOptions, SubmitWithPlan, SubmitWithRequirements, weigh_options, weigh_planning,
)
from solvent.runtime.pallets.tasks.outlines import PLANS_SINCE, ProgramFacts
from solvent.runtime.pallets.tasks.stored_programs import (
    UNUSED_BLOCKS, StoreProgram, compute_deposit, is_stored, weigh_storing,
)
from solvent.runtime.pallets.tasks.frozen import FROZEN_SINCE
from solvent.runtime.pallets.tasks.models import (
    KEPT_MODELS, MODELS, MODELS_SINCE, KeptModel, Model, ModelStatus, awaits_model, is_model_withheld,
    list_frozen_roots, model_bytes, price_model,
)
from solvent.runtime.pallets.tasks.eligibility import Reason
from solvent.runtime.pallets.tasks.pool import Exclusion, Pool, PoolEstimate
from solvent.runtime.pallets.tasks.storage import (
    FROZEN, NO_REQUIREMENTS, PASSED, REQUIREMENTS, REQUIREMENTS_SINCE, Requirements, requirements_of,
    FACTS, PLANS, SEGMENT_OPERATIONS, UnknownProgram,
)
