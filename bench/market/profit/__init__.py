"""The exploit search: coalitions play against the shipped workers, and a judge looks for unearned gains.

The coalition normally has up to 30 % of verifier stake. Other games give it arbitrary stake and random legal calls, to
reach unusual states.

In some games, jobs last for blocks, and honest workers restart under tight limits or lose their files, where the
deadlines let them recover. The coalition copies and damages the fields of private tasks.
"""
