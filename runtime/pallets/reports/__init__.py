"""Reports pallet: verifiers' audits of tolerant tasks, and disputes about them (``docs/design/tolerance.md``).

In tolerant mode a replay need not match the solver bit for bit, so the end of a training segment is no claim that could
be disputed. The verifier makes the claims instead. Its *report* states the ends of an exact replay and of replays
perturbed with noise, and the output of their comparison with the solver's state. From that output, the chain decides
whether the segment passes. A report that fails it is an *accusation*.

**Start with** `claims`, which turns a report into disputable jobs, then `calls` and `outcome`. `storage` has the
records, and `pruning` removes old ones.

Storage
-------
=============  ==========================================
item           holds
=============  ==========================================
`REPORTS`      each verifier's report on each segment
`ACCUSATIONS`  the deadlines for disputing accusations
`PAST`, `OLD`  the queue and the sweep that prune reports
=============  ==========================================

Calls
-----
=========  ==========  ====================================================
call       sender      purpose
=========  ==========  ====================================================
`submit`   verifier    report on one training segment of its audit
`contest`  solver      dispute a claim of an accusation
`reveal`   challenger  dispute a claim of a report, after `disputes.commit`
=========  ==========  ====================================================

States of a report
------------------
They follow from `Report.passed` and `Report.contested`.

=========  =========  =====================================================================================
from       to         when
=========  =========  =====================================================================================
(new)      passed     `submit`, if the solver's state is within tolerance, or equals the exact replay's
(new)      accusing   `submit` otherwise; the solver has until `Report.until`
passed     contested  `reveal`
accusing   contested  `contest`
contested  as before  the verifier wins all those disputes
contested  refuted    it loses one; it is slashed and replaced once all disputes about the proof have ended
accusing   upheld     the solver's time is over; the proof is doomed, as by a lost dispute
=========  =========  =====================================================================================

An upheld accusation costs the solver its stake, unless too many audits came before it (`outcome._uphold`).
"""

# Every import is a re-export.
# mypy: implicit-reexport
# fmt: off
from solvent.runtime.pallets.reports.calls import Contest, Reveal, Submit
from solvent.runtime.pallets.reports.claims import challenge_of, claims_of, noises
from solvent.runtime.pallets.reports.pruning import forget_reports
from solvent.runtime.pallets.reports.outcome import process_accusations
from solvent.runtime.pallets.reports.storage import (
    ACCUSATIONS, PALLET, REPORTS, AccusationStood, Report, ReportContested, ReportKey, SegmentReported,
)
