#!/usr/bin/python3
"""Appends the number that a client sends to /storage/ledger, or sends that file. ledger.rs has the clients."""
import fcntl, os, socket

server = socket.create_server(("", 7000), backlog=2)
while True:
    with server.accept()[0] as client:
        client.settimeout(5)
        try:
            request = client.recv(16)
        except OSError:
            continue
        if not request:
            continue
        file = os.open("/storage/ledger", os.O_RDWR | os.O_CREAT)
        fcntl.lockf(file, fcntl.LOCK_EX)
        # Without O_APPEND only the lock keeps two nodes from writing to the same place.
        size, answer = os.fstat(file).st_size, b""
        if request == b"read":
            answer = os.pread(file, size, 0)
        else:
            assert os.pwrite(file, b"%15s\n" % request, size) == 16
            os.fsync(file)
        os.close(file)
        try:
            client.settimeout(240)
            client.sendall(answer + b"ok")
        except OSError:
            pass
