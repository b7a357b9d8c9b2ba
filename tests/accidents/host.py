"""Resources of the machine that concurrent tests must share: ports and small file systems."""

import contextlib
import errno
import fcntl
import os
import socket
import subprocess
import tempfile
from pathlib import Path

# The blocks and lock files of tests/src/ports.rs.
FIRST, END, BLOCK = 20000, 32000, 36
PAGE = 4096


def is_free(port):
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


@contextlib.contextmanager
def port_block():
    """An iterator over ports that no other test takes meanwhile."""
    locks = Path(tempfile.gettempdir(), "coffer-test-ports")
    locks.mkdir(exist_ok=True)
    blocks = (END - FIRST) // BLOCK
    for n in range(blocks):
        first = FIRST + (n + os.getpid()) % blocks * BLOCK
        with open(locks / str(first), "w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            ports = range(first, first + BLOCK)
            if all(map(is_free, ports)):
                yield iter(ports)
                return
    raise OSError(f"no free block of {BLOCK} ports between {FIRST} and {END}")


@contextlib.contextmanager
def small_disk(path):
    """Mount 16 MiB of memory at `path`, if this user may."""
    command = ["mount", "-t", "tmpfs", "-o", "size=16m", "none", path]
    mounted = subprocess.run(command, capture_output=True, check=False).returncode == 0
    try:
        yield
    finally:
        if mounted:
            subprocess.run(["umount", "-l", path], check=True)


@contextlib.contextmanager
def filled(disk, free_pages):
    """Take all but `free_pages` of a small disk."""
    assert disk.is_mount(), f"{disk} is not a small disk"
    filler = disk / "filler"
    with open(filler, "wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(64 * PAGE))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
        file.truncate(file.tell() - free_pages * PAGE)
    try:
        yield
    finally:
        filler.unlink()
