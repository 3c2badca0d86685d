"""The virtual machine: graph programs, each operator's definition in scalar operations, and their interpreter."""
