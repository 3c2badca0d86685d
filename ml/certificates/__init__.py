"""The checks of a certified model that need its inputs. `options` runs them.

`task_checks` compares the reader's script or task file, and its scores, with PyTorch. `replaying` runs the
certificate's own programs, without it.
"""
