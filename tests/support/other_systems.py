"""Processes on Linux that lack what a reader's platform may: packages, and parts of the standard library."""

WITHOUT_NODE = (
    "import sys; sys.modules.update(dict.fromkeys(['libp2p', 'multiaddr', 'plyvel', 'torch', 'safetensors']))\n"
)
WITHOUT_POSIX = """
import mmap, os, signal, sys
sys.modules.update(dict.fromkeys(["fcntl", "resource"]))
del os.sysconf, os.pread, os.preadv, os.pwrite, os.O_DIRECT, os.sched_getaffinity, os.getloadavg
del mmap.MADV_DONTNEED, mmap.MAP_PRIVATE, signal.SIGHUP
"""
"""Like `WITHOUT_NODE`, the first lines of a program."""
