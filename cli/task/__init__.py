"""``solvent task``: the commands that compile, price, submit and follow training tasks."""
