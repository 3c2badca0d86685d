"""The submitter's interface of release 0.2.0."""
