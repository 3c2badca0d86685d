"""Private tasks: the encryption of their files, and their keys."""
