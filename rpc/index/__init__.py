"""The block index: histories of accounts, tasks, disputes and earnings, which the chain's state does not keep."""
