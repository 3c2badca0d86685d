"""A submitter's side of a training task: priced, submitted, followed, fetched, and gone on from.

::

    from solvent.ml.submitter import Submitter
    from solvent.runtime.parameters import TOKEN

    with Submitter("//Submitter") as me:
        task = me.submit("examples/mnist.py", max_fee=3 * TOKEN)
        for snapshot in task.follow():
            print(snapshot)
        model = task.result().load_into(model)

`Submitter` is made of functions that take a `Client`: for programs that want to do it in another order, or with many
tasks at once. Nothing here prints, asks or ends the program; what goes wrong is a `SubmitterError` or a `ClientError`.
Warnings about a task file go to the logger ``solvent.capture``.
"""

from solvent.ml.submitter.errors import SubmitterError
from solvent.ml.submitter.hosted import Hosting
from solvent.ml.submitter.parts import Rule, Score
from solvent.ml.submitter.results import Trained
from solvent.ml.submitter.snapshots import Snapshot
from solvent.ml.submitter.stacking import Start
from solvent.ml.submitter.submitter import SubmittedTask, Submitter, TrainedPart
from solvent.ml.submitter.terms import Offer, Request

__all__ = [
    "Hosting",
    "Offer",
    "Request",
    "Rule",
    "Score",
    "Snapshot",
    "Start",
    "SubmittedTask",
    "Submitter",
    "SubmitterError",
    "Trained",
    "TrainedPart",
]
