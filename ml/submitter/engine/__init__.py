"""The parts of `Run`: building, submitting and following its tasks."""
