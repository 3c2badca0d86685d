"""Reports pallet: verifiers' audits of tolerant tasks, and disputes about them (``docs/guides/tolerance.md``).

In tolerant mode no replay matches the solver bit for bit, so the solver makes no disputable claim about a training
segment. The verifier does: it claims the end states of the exact and the perturbed replays, and the output of their
comparison, which the chain judges. A passing report can be disputed as long as the proof. A failing report is an
accusation: unless one of its claims is refuted in time, the solver loses its stake.

`storage` has the records, `claims` turns a report into jobs, `calls` has the calls, `outcome` decides, and `pruning`
prunes.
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
