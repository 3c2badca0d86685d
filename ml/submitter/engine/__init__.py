"""The parts of `Run`: its journal and budget, and building, submitting and following its tasks."""
