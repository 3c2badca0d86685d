"""Tasks pallet: training tasks from submission to settlement, and the escrow that pays for them.

``(profiling) -> pooled -> assigned -> training -> proved -> auditing -> (disputed) -> settled``, or ``failed``,
``cancelled``, ``expired``

`spec` defines a task, `options` submits one with options, `pricing` its price, `stakes` and `reserves` what its workers
lock, `required_version` and `footprints` its requirements, and `duties` its deadlines. `programs` checks its programs,
`start_states` its start state, and `tolerance` derives the programs of tolerant audits. `calls` has the extrinsics,
`assignment` the hook, `lifecycle` all changes of status, and `accounting` all payments. From *proved* on, the proofs
pallet keeps the deadlines. `eligibility` says who can take a job, `candidates` draws among them, and `pool` counts the
verifiers among them.
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.tasks.footprints import FOOTPRINTS, Footprint, compute_footprint, with_room
from solvent.runtime.pallets.tasks.assignment import (
    DRAWS, LATER_STAGES, next_draw, process_looks, process_turns, retry_after,
)
from solvent.runtime.pallets.tasks.assurance import FULL, SAMPLED, Assurance, assurance_of, describe_assurance
from solvent.runtime.pallets.tasks.calls import (
    Accept, Cancel, Decline, Heartbeat, PlaceData, Submit, SubmitCounted, awaits_solver, count_distinct, most_distinct,
    require_solver, validate_submission, weigh_submission,
)
from solvent.runtime.pallets.tasks.candidates import Candidates
from solvent.runtime.pallets.tasks.private import SubmitFor, may_audit_own
from solvent.runtime.pallets.tasks.duties import DEFENCES, DUTIES, Defence, Duty
from solvent.runtime.pallets.tasks.lifecycle import (
    accept_by, drop_solver, enter_pool, fail, put_task, require_status, require_task, seek_profile, set_status, settle,
    wait_again,
)
from solvent.runtime.pallets.tasks.pruning import FORGETTERS, forget_tasks, use_derived
from solvent.runtime.pallets.tasks.size_limits import require_keepable
from solvent.runtime.pallets.tasks.locations import Locate
from solvent.runtime.pallets.tasks.accounting import (
    Spoils, end_refuted, end_silent, escrow_reason, list_open, note_payment, note_slash, pay, spoils_share,
)
from solvent.runtime.pallets.tasks.names import NAMES, NAMES_SINCE, BadName, Name, Named
from solvent.runtime.pallets.tasks.required_version import needed_rules, newest_part, require_rules
from solvent.runtime.pallets.tasks.pricing import (
    Estimate, carried_bytes, estimate, minimum_training_blocks, replayed_gas, segment_gas,
)
from solvent.runtime.pallets.tasks.programs import (
    check_weight, checked_program, keep_program, state_root_of, weigh_program,
)
from solvent.runtime.pallets.tasks.reserves import dispute_bond, longest_replay, reservation_of
from solvent.runtime.pallets.tasks.spec import (
    EXACT, NO_OPTIONS, OPTIONS_SINCE, TOLERANT, Mode, Options, SpecError, TaskSpec, claim_of, first_segment,
    segment_count, segment_job, segment_steps, task_id, validate_bounds, validate_programs,
)
from solvent.runtime.pallets.tasks.start_states import require_base
from solvent.runtime.pallets.tasks.stakes import enough_audits, required_stake
from solvent.runtime.pallets.tasks.storage import (
    AUDIT_PROGRAMS, LOCATIONS, NEEDS, OPTIONS, OVER, PALLET, PROFILING, PROGRAMS, PROGRESS, STARTS, SWEPT, TASKS, TURNS,
    AcceptanceMissed, Accepted, Assigned, AuditPrograms, BadLocation, BadProgress, Cancelled, Continued, DuplicateTask,
    Expired, Failed, InvalidProgram, InvalidSpec, Located, Location, MarketFull, NotTheSolver, NotTheSubmitter, Paid,
    Payment, PaymentRole, Pooled, ProfileSought, Progress, Progressed, Settled, StatusChanged, Submitted, Task,
    TaskStatus, TrainingMissed, UnknownTask, WrongBase, WrongStatus, kept_until, options_of,
)
from solvent.runtime.pallets.tasks.terms import change_market, terms_of
from solvent.runtime.pallets.tasks.curves import CURVES, CURVES_SINCE, MAXIMUM_CURVE_STEPS, AttachLosses
from solvent.runtime.pallets.tasks.options import SubmitWithOptions, SubmitWithRequirements, weigh_options
from solvent.runtime.pallets.tasks.eligibility import Reason
from solvent.runtime.pallets.tasks.pool import Exclusion, Pool, PoolEstimate
from solvent.runtime.pallets.tasks.storage import (
    NO_REQUIREMENTS, REQUIREMENTS, REQUIREMENTS_SINCE, Requirements, requirements_of,
)
