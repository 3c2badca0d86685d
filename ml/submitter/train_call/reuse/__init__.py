"""Is this training already paid? A wrong answer pays twice, or returns another model.

`readings` compiles a call, and `fingerprint` takes its digests. `stored_tasks` loads what earlier calls left,
`identity` compares one of them with the call, and `search` hands all findings to `decision`, which has the rules.
"""
