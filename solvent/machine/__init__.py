"""The local machine: the user's directories, atomic writes, file locks, and the cores, memory and disk available."""
