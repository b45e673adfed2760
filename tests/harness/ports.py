"""Allocates ports for the processes that a test starts, in the same way as `tests/testkit/src/ports.rs`."""

import secrets
import socket

HOST = "127.0.0.1"
# Below Linux's ephemeral ports, which another socket could get before the process has bound its own.
PORTS = range(10_000, 20_000)
# The UDP port with the same number reserves a TCP port until `release`, or until this process exits.
_reservations: dict[str, socket.socket] = {}


def free_address() -> str:
    """Returns an address that no other call gets, in any process."""
    start = secrets.randbelow(len(PORTS))
    for port in (*PORTS[start:], *PORTS[:start]):
        reservation = socket.socket(type=socket.SOCK_DGRAM)
        try:
            reservation.bind((HOST, port))
            socket.create_server((HOST, port)).close()
        except OSError:
            reservation.close()
            continue
        address = f"{HOST}:{port}"
        _reservations[address] = reservation
        return address
    raise RuntimeError(f"all ports of {HOST} from {PORTS[0]} to {PORTS[-1]} are taken")


def free_addresses(count: int) -> list[str]:
    return [free_address() for _ in range(count)]


def release(*addresses: str) -> None:
    for address in addresses:
        _reservations.pop(address).close()
