"""Imitates STS, and RDS's IAM authentication in front of a real PostgreSQL and MySQL.

Arguments: PEM_FILE POSTGRES_PORT POSTGRES_PASSWORD MYSQL_PORT. The MySQL account must have no password.
Credentials expire after 30 seconds or one login, so a client that reuses them or a token fails at once.
`GET /disconnect` closes all database connections, and `GET /deny` also rejects all later logins.
`GET /deny-once` rejects the next login to each database.
"""

import base64
import contextlib
import hashlib
import hmac
import secrets
import select
import socket
import ssl
import sys
import threading
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, quote, urlencode

TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
MYSQL_SSL_FLAG = 0x800
Login = Callable[[socket.socket, socket.socket], ssl.SSLSocket]

sessions: dict[str, tuple[str, datetime]] = {}
upstreams: list[socket.socket] = []
denied = threading.Event()
denied_once: dict[int, bool] = {}


class Sts(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/deny":
            denied.set()
        if self.path == "/deny-once":
            denied_once.update({postgres: True, mysql: True})
        while self.path in ("/deny", "/disconnect") and upstreams:
            with contextlib.suppress(OSError):
                upstreams.pop().shutdown(socket.SHUT_RDWR)
        token, secret = (f"hush/{secrets.token_hex()}+" for _ in range(2))
        expiry = datetime.now(UTC) + timedelta(seconds=30)
        sessions[token] = (secret, expiry)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(
            "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>MADEUPFORTHISTEST</AccessKeyId>"
            f"<SecretAccessKey>{secret}</SecretAccessKey><SessionToken>{token}</SessionToken>"
            f"<Expiration>{expiry:%Y-%m-%dT%H:%M:%SZ}</Expiration>"
            "</Credentials></AssumeRoleResult></AssumeRoleResponse>".encode()
        )


def is_valid(token: bytes, user: bytes, client: socket.socket) -> bool:
    parameters = dict(parse_qsl(token.rstrip(b"\0").decode().partition("/?")[2]))
    session = sessions.pop(parameters.get("X-Amz-Security-Token", ""), None)
    if session is None or denied.is_set() or denied_once.pop(client.getsockname()[1], False):
        return False
    secret, expiry = session
    signature, date = parameters.pop("X-Amz-Signature"), parameters["X-Amz-Date"]
    parameters.update(Action="connect", DBUser=user.decode())
    query = urlencode(sorted(parameters.items()), quote_via=quote)
    request = (
        f"GET\n/\n{query}\nhost:127.0.0.1:{client.getsockname()[1]}\n\nhost\n{hashlib.sha256().hexdigest()}"
    )
    scope = f"{date[:8]}/eu-west-1/rds-db/aws4_request"
    content = f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
    key = f"AWS4{secret}".encode()
    for part in [*scope.split("/"), content]:
        key = hmac.digest(key, part.encode(), "sha256")
    end = datetime.strptime(date, "%Y%m%dT%H%M%S%z") + timedelta(seconds=int(parameters["X-Amz-Expires"]))
    return key.hex() == signature and datetime.now(UTC) < min(expiry, end)


def read(stream: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (chunk := stream.recv(count - len(data))):
            raise ConnectionResetError
        data += chunk
    return data


def read_postgres(stream: socket.socket, header: int = 5) -> bytes:
    return read(stream, int.from_bytes(read(stream, header)[-4:], "big") - 4)


def send_postgres(stream: socket.socket, tag: bytes, body: bytes) -> None:
    stream.sendall(tag + (len(body) + 4).to_bytes(4, "big") + body)


def scram(server: socket.socket, password: str) -> None:
    read_postgres(server)
    first = b"n=,r=nonce"
    send_postgres(server, b"p", b"SCRAM-SHA-256\0" + (len(first) + 3).to_bytes(4, "big") + b"n,," + first)
    challenge = read_postgres(server)[4:]
    nonce, salt, rounds = (part[2:] for part in challenge.split(b","))
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(salt), int(rounds))
    key, final = hmac.digest(salted, b"Client Key", "sha256"), b"c=biws,r=" + nonce
    mask = hmac.digest(hashlib.sha256(key).digest(), b",".join([first, challenge, final]), "sha256")
    proof = bytes(a ^ b for a, b in zip(key, mask, strict=True))
    send_postgres(server, b"p", final + b",p=" + base64.b64encode(proof))
    read_postgres(server)


def postgres_login(plain: socket.socket, server: socket.socket) -> ssl.SSLSocket:
    read_postgres(plain, header=4)
    plain.sendall(b"S")
    client = TLS.wrap_socket(plain, server_side=True)
    startup = read_postgres(client, header=4)
    send_postgres(server, b"", startup)
    # A cancel request has no user.
    if user := startup.partition(b"\0user\0")[2].partition(b"\0")[0]:
        send_postgres(client, b"R", b"\0\0\0\3")
        if not is_valid(read_postgres(client), user, client):
            send_postgres(client, b"E", b"SFATAL\0VFATAL\0C28000\0MPAM authentication failed\0\0")
            raise PermissionError
        scram(server, sys.argv[3])
    return client


def read_mysql(stream: socket.socket) -> bytes:
    return read(stream, int.from_bytes(read(stream, 4)[:3], "little"))


def send_mysql(stream: socket.socket, sequence: int, body: bytes) -> None:
    stream.sendall(len(body).to_bytes(3, "little") + bytes([sequence]) + body)


def mysql_login(plain: socket.socket, server: socket.socket) -> ssl.SSLSocket:
    greeting = bytearray(read_mysql(server))
    # The capability flags follow the version, the session ID and the first part of the nonce.
    greeting[greeting.index(0) + 15] |= MYSQL_SSL_FLAG >> 8
    send_mysql(plain, 0, bytes(greeting))
    read_mysql(plain)
    client = TLS.wrap_socket(plain, server_side=True)
    response = read_mysql(client)
    user, _, rest = response[32:].partition(b"\0")
    send_mysql(client, 3, b"\xfemysql_clear_password\0")
    if not is_valid(read_mysql(client), user, client):
        send_mysql(client, 5, b"\xff" + (1045).to_bytes(2, "little") + b"#28000Access denied")
        raise PermissionError
    flags = int.from_bytes(response[:4], "little") & ~MYSQL_SSL_FLAG
    send_mysql(server, 1, flags.to_bytes(4, "little") + response[4:32] + user + b"\0\0" + rest[1 + rest[0] :])
    if (answer := read_mysql(server)).startswith(b"\xfe"):
        send_mysql(server, 3, b"")
        answer = read_mysql(server)
    send_mysql(client, 5, answer)
    return client


def relay(plain: socket.socket, login: Login, port: int) -> None:
    with contextlib.suppress(OSError), plain, socket.create_connection(("127.0.0.1", port)) as server:
        for stream in (plain, server):
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with login(plain, server) as client:
            upstreams.append(server)
            while True:
                for source in select.select([client, server], [], [])[0]:
                    # Larger than a TLS record, so that no data stays in a buffer that `select` cannot see.
                    if not (data := source.recv(65536)):
                        return
                    (server if source is client else client).sendall(data)


def listen(login: Login, port: int) -> int:
    listener = socket.create_server(("127.0.0.1", 0))

    def accept() -> None:
        while True:
            threading.Thread(target=relay, args=(listener.accept()[0], login, port), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return int(listener.getsockname()[1])


if __name__ == "__main__":
    TLS.load_cert_chain(sys.argv[1])
    sts = ThreadingHTTPServer(("127.0.0.1", 0), Sts)
    postgres, mysql = listen(postgres_login, int(sys.argv[2])), listen(mysql_login, int(sys.argv[4]))
    print(f"ports {sts.server_port} {postgres} {mysql}", flush=True)
    sts.serve_forever()
