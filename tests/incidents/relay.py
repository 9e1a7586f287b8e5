"""A TCP relay in front of each member, which can cut members off without root."""

import contextlib
import select
import socket
import threading
from pathlib import Path

from harness import Member


class Network:
    def __init__(self) -> None:
        self.members: list[Member] = []
        self.isolated: set[Member] = set()

    def attach(self, member: Member, port: int) -> None:
        """Relays from the member's cluster address to the loopback port on which it listens."""
        self.members.append(member)
        listener = socket.create_server((member.address.partition(":")[0], member.port))

        def accept() -> None:
            while True:
                threading.Thread(target=self.relay, args=(listener.accept()[0], member, port), daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()

    def relay(self, client: socket.socket, member: Member, port: int) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", port)) as server:
            ends, other = {member, self.sender(client)}, {client: server, server: client}
            for end in other:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while ends.isdisjoint(self.isolated):
                for source in select.select(list(other), [], [], 0.5)[0]:
                    if not (data := source.recv(65536)):
                        return
                    other[source].sendall(data)

    def sender(self, client: socket.socket) -> Member | None:
        ports = [f"{address[1]:04X}" for address in (client.getpeername(), client.getsockname())]
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines())
        sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ports}
        for member in self.members:
            for descriptor in Path(f"/proc/{member.process.pid}/fd").glob("*"):
                with contextlib.suppress(OSError):
                    if str(descriptor.readlink()) in sockets:
                        return member
        return None
