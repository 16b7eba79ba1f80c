#!/usr/bin/python3
"""The applications of steps.txt: `work FUNCTION ARGUMENT...`."""
import ctypes, fcntl, os, sqlite3, sys, time

NODE = os.uname().nodename
ACKNOWLEDGED = "/var/acknowledged"


def connect(directory):
    database = sqlite3.connect(f"{directory}/db", timeout=600, isolation_level=None)
    database.execute("pragma synchronous = extra")
    return database


def insert(*directories):
    """Counts up in each database, and notes every commit on the node's own disk."""
    databases = {directory: connect(directory) for directory in directories}
    notes = os.open(ACKNOWLEDGED, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_SYNC)
    while True:
        for directory, database in databases.items():
            row = database.execute("insert into t(node) values (?)", [NODE]).lastrowid
            os.write(notes, f"{directory} {row}\n".encode())
            time.sleep(2)


def check(*directories):
    """Every commit that was acknowledged to this node is in the database."""
    for directory in directories:
        database = connect(directory)
        noted = {int(line.split()[1]) for line in open(ACKNOWLEDGED) if line.startswith(directory)}
        found = {row for row, in database.execute("select rowid from t where node = ?", [NODE])}
        assert noted and noted <= found, f"LOST COMMITS: {noted - found}"
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        print(f"{NODE}: all {len(noted)} acknowledged commits are in {directory}/db")


def lock(seconds, *directories):
    """Tries to lock a file in each directory by fcntl, and keeps the locks for a time."""
    for directory in directories:
        try:
            fcntl.lockf(os.open(f"{directory}/lock", os.O_RDWR | os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB, 100)
            print("granted", end=" ", flush=True)
        except BlockingIOError:
            print("busy", end=" ", flush=True)
    time.sleep(int(seconds))


def join():
    """Joins 100 lockspaces. Each needs a misc device, and Linux 6.1 runs out of those before the agent's limit."""
    dlm = ctypes.CDLL("libdlm_lt.so.3")
    for number in range(100):
        assert dlm.dlm_create_lockspace(b"spare%d" % number, 0o600), number


def leave():
    """Leaves those lockspaces."""
    dlm = ctypes.CDLL("libdlm_lt.so.3")
    dlm.dlm_open_lockspace.restype = ctypes.c_void_p
    for name in os.listdir(b"/sys/kernel/dlm"):
        if name.startswith(b"spare"):
            assert dlm.dlm_release_lockspace(name, ctypes.c_void_p(dlm.dlm_open_lockspace(name)), 1) == 0


globals()[sys.argv[1]](*sys.argv[2:])
