"""Is this training already paid? A wrong answer pays twice, or returns another model.

`fingerprint` takes the digests of a compiled call. `stored_tasks` loads what earlier calls left,
`identity` compares one of them with the call, and `search` hands all findings to `decision`, which has the rules.
"""
