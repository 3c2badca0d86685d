"""The version of the way in which a user's code becomes a task. Fingerprints, journals and bundles record it.

Within one version, a call that differs from a paid task is another training. Across versions that proves nothing, so
the call asks before it pays, and `solvent verify` doubts a folder instead of refuting it.
"""

CURRENT = 5
"""Raise this if a change of the compiler, of reading data, or of a default gives the same script other samples,
programs, steps, stops or terms."""
KEEPS_WEIGHTS = 4
"""The first version in which `solvent.train` keeps fresh weights by default. Earlier ones drew them from the seed."""
UNKNOWN = 0
"""The version of a task that has no record of it."""
