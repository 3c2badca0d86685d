"""What `solvent.train` does only for a library's trainer: its parts, its checkpoints, and undoing a failed call.

Start at `trainer_adapter`. The library's loop is recorded, checked and replayed in
`solvent.ml.capture.frontends.trainers`, which needs no network. "Trainers" in ARCHITECTURE.md maps both packages.
"""
