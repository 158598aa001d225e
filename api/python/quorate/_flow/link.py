"""The connection to the worker, which commits each request to the cluster's log.

`src/worker/attempt/journal.rs` describes the protocol. There is no thread for it, because a flow
may fork: whoever needs an answer reads it.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from collections import deque
from typing import Any

from .._base import dumps, loads
from .endings import Endings


class Link:
    def __init__(self, path: str, endings: str | None) -> None:
        self.endings = Endings(endings) if endings else None
        self.listener = socket.socket(socket.AF_UNIX)
        self.listener.setblocking(True)
        # The path of a socket may have only 107 bytes.
        folder = os.open(os.path.dirname(path), os.O_PATH)
        self.listener.bind(f"/proc/self/fd/{folder}/{os.path.basename(path)}")
        os.close(folder)
        os.chmod(path, 0o600)
        self.listener.listen()
        self.peer: socket.socket | None = None
        self.sending, self.reading = threading.Lock(), threading.Lock()
        self.unanswered: deque[tuple[int, bytes]] = deque()
        self.sent = self.answered = 0
        # Whether the cluster has refused a request. It then refuses every later call too.
        self.is_refused = False
        self.answers: dict[int, list[Any]] = {}
        self.unread: tuple[Any, bytearray] = (None, bytearray())

    def send(self, request: Any) -> int:
        """Return the number to `wait` for."""
        with self.sending:
            line = _line([self.sent + 1, request])
            self.sent += 1
            self.unanswered.append((self.sent, line))
            if self.peer is None or not self._write(self.peer, line):
                self._accept()
            return self.sent

    def send_end(self, position: int, end: dict[str, Any]) -> None:
        saved = self.endings and self.endings.saved(_line([position, end]))
        with saved or contextlib.nullcontext():
            self.send({"change": {"end": [position, end]}})

    def ask(self, request: Any) -> list[Any]:
        """Return the calls in the answer."""
        self.wait(number := self.send(request))
        return self.answers.pop(number, [])

    def wait(self, number: int) -> None:
        while self.answered < number:
            with self.reading:
                if self.answered < number:
                    self._read()

    def close(self) -> None:
        for end in (self.listener, self.peer):
            if end:
                end.close()

    def _write(self, peer: socket.socket, data: bytes) -> bool:
        self.peer = None
        try:
            peer.sendall(data, socket.MSG_NOSIGNAL)
            self.peer = peer
        except OSError:
            return False
        finally:
            # After a signal, half a line may have been sent.
            if self.peer is None:
                with contextlib.suppress(OSError):
                    peer.shutdown(socket.SHUT_RDWR)
        return True

    def _accept(self) -> None:
        while True:
            peer = self.listener.accept()[0]
            peer.setblocking(True)
            if self._write(peer, b"".join(line for _, line in self.unanswered.copy())):
                return

    def _read(self) -> None:
        with self.sending if self.peer is None else contextlib.nullcontext():
            if self.peer is None:
                self._accept()
            peer = self.peer
        if peer is None:
            return
        if self.unread[0] is not peer:
            self.unread = peer, bytearray()
        buffer = self.unread[1]
        try:
            data = peer.recv(1 << 16)
        except OSError:
            data = b""
        if not data:
            with self.sending:
                self.peer = None if self.peer is peer else self.peer
        buffer += data
        while (end := buffer.find(b"\n")) >= 0:
            number, may_go_on, calls = loads(bytes(buffer[:end]))
            del buffer[: end + 1]
            self.is_refused |= not may_go_on
            if calls:
                self.answers[number] = calls
            self.answered = number
            while self.unanswered and self.unanswered[0][0] <= number:
                self.unanswered.popleft()
        if self.endings:
            self.endings.clear_if(lambda: self.answered == self.sent and not self.is_refused)


def _line(value: Any) -> bytes:
    return dumps(value).decode(errors="replace").encode() + b"\n"
