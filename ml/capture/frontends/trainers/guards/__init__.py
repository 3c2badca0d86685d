"""The checks that a library's loop, as it really runs, does the training that the task does."""
