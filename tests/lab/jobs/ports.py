"""Both ends of connections to published ports. usage: ports.py serve | ports.py CHECK..."""
import os
import socket
import struct
import subprocess
import sys
import threading

ADDRESSES = {6010: "127.0.0.1", 6011: "::1", 6012: "0.0.0.0"}
CLOSED_PORT = 6013
REPLY = b"reply" * 400


def read_all(conn):
    """Returns the bytes, and the way in which they have ended."""
    data = bytearray()
    try:
        while chunk := conn.recv(1 << 16):
            data += chunk
    except ConnectionResetError:
        return data, "reset"
    return data, "end"


def reset(conn):
    conn.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    conn.close()


def answer(conn, uploads):
    """Serves a client. Its first byte chooses the behaviour."""
    with conn:
        verb = conn.recv(1)
        if verb == b"e":  # echo after the end of the input
            conn.sendall(read_all(conn)[0])
        elif verb == b"r":  # reply, and reset
            conn.sendall(REPLY)
            reset(conn)
        elif verb in (b"u", b"h"):  # take an upload, perhaps after a half close
            conn.sendall(b"!")
            if verb == b"h":
                conn.shutdown(socket.SHUT_WR)
            data, end = read_all(conn)
            os.write(uploads[1], f"{len(data)} {end}".encode())
        elif verb == b"?":  # describe the last upload
            conn.sendall(os.read(uploads[0], 100))


def accept(server, uploads):
    while True:
        threading.Thread(target=answer, args=(server.accept()[0], uploads), daemon=True).start()


def serve():
    uploads = os.pipe()
    for port, address in ADDRESSES.items():
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        server = socket.create_server((address, port), family=family, backlog=1024)
        threading.Thread(target=accept, args=(server, uploads), daemon=True).start()
    print("ready", flush=True)
    sys.stdin.read()


def send(data, port=6010):
    conn = socket.create_connection(("127.0.0.1", port))
    conn.sendall(data)
    return conn


def echoes(conn, data):
    conn.sendall(data)
    conn.shutdown(socket.SHUT_WR)
    return read_all(conn) == (data, "end")


def addresses():
    return sum(echoes(send(b"e", port), os.urandom(600_000)) for port in ADDRESSES)


def many():
    conns = [send(b"e") for _ in range(300)]
    return sum(echoes(conn, os.urandom(100)) for conn in reversed(conns))


def refused():
    try:
        return read_all(socket.create_connection(("127.0.0.1", CLOSED_PORT)))[1]
    except ConnectionResetError:
        return "reset"


def early_reply():
    return sum(read_all(send(b"r" + bytes(20_000)))[0] == REPLY for _ in range(30))


def server_resets():
    return sum(read_all(send(b"r")) == (REPLY, "reset") for _ in range(30))


def upload(verb, end):
    conn = send(verb)
    conn.recv(1)
    if verb == b"h":
        read_all(conn)
    conn.sendall(REPLY)
    end(conn)
    return read_all(send(b"?"))[0].decode()


def client_resets():
    return sum(upload(b"u", reset) == f"{len(REPLY)} reset" for _ in range(30))


def server_half_closes():
    return upload(b"h", socket.socket.close)


def revoke_when_full():
    """Runs $PAUSE, fills all queues to the child, runs $REVOKE, and counts the clients that get a reset."""
    conns = [send(b"u") for _ in range(40)]
    for conn in conns:
        conn.recv(1)
    subprocess.run(os.environ["PAUSE"], shell=True, check=True)
    for conn in conns:
        conn.send(bytes(300_000), socket.MSG_DONTWAIT)
    conns += [send(b"e") for _ in range(20)]
    subprocess.run(os.environ["REVOKE"], shell=True, check=True)
    return sum(read_all(conn)[1] == "reset" for conn in conns)


if sys.argv[1] == "serve":
    serve()
else:
    for check in sys.argv[1:]:
        print(check, globals()[check](), flush=True)
