"""Holds a lock on the file that is named, and appends a numbered record twice a second until /run/done exists.

Prints each write that took more than two seconds. Fails if one fails, or if the file has other records in the end.
"""
import fcntl
import os
import sys
import time

file = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT | os.O_SYNC)
fcntl.lockf(file, fcntl.LOCK_EX)
written = b""
while not os.path.exists("/run/done"):
    record, begun = b"%07d\n" % (len(written) // 8), time.monotonic()
    os.write(file, record)
    written += record
    if time.monotonic() - begun > 2:
        print("%s: a write took %.0f s" % (sys.argv[1], time.monotonic() - begun), flush=True)
    time.sleep(0.5)
os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
assert os.pread(file, len(written) + 1, 0) == written
print("%s: all %d records are there" % (sys.argv[1], len(written) // 8))
