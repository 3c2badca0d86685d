"""The local machine: the user's directories, the cores and memory available, and sizes of memory and disk."""
