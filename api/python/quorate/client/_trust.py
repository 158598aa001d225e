"""Selects the certificate authorities that verify a server."""

from __future__ import annotations

import hashlib
import re
import socket
import ssl
import sys
from pathlib import Path
from typing import Any

from ._errors import ClientError
from ._settings import read_text

_PEM = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


class Trust:
    """The CAs of a file, those with pinned keys, or else the system's."""

    def __init__(
        self, ca_cert: str | None, ca_fingerprint: str | None, is_task: bool = False
    ) -> None:
        self._is_task = is_task
        self._pins = {pin.strip().lower() for pin in (ca_fingerprint or "").split(",") if pin}
        if ca_fingerprint:
            if {bool(re.fullmatch("sha256:[0-9a-f]{64}", pin)) for pin in self._pins} != {True}:
                raise ClientError("a CA fingerprint is sha256: and 64 hexadecimal digits")
            if sys.version_info < (3, 10):
                raise ClientError("a CA fingerprint needs Python 3.10; pass the CA as ca_cert")
        self._context = self._new_context()
        if ca_cert:
            pem = "\n".join(_PEM.findall(read_text(Path(ca_cert))))
            try:
                self._context.load_verify_locations(cadata=pem)
            except (ssl.SSLError, TypeError, ValueError):
                raise ClientError(f"{ca_cert} holds no valid PEM certificate") from None
        elif not ca_fingerprint:
            self._context.load_default_certs()

    def connect(self, host: str, port: int, timeout: float) -> ssl.SSLSocket:
        """Open a connection to a verified server."""
        try:
            return _connect(self._context, host, port, timeout)
        except ssl.SSLCertVerificationError:
            if not self._pins:
                raise
        # The pinned CA is not known yet, or has changed. A pin only selects the anchor, so the
        # connection still verifies the chain and the name.
        self._context = context = self._pinned(host, port, timeout)
        return _connect(context, host, port, timeout)

    def _new_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self._is_task:
            # A task pins the cluster's CA, so it asks for the certificate that other nodes get.
            context.set_alpn_protocols(["quorate-node/1", "http/1.1"])
        return context

    def _pinned(self, host: str, port: int, timeout: float) -> ssl.SSLContext:
        context = self._new_context()
        for certificate in _chain(self._new_context(), host, port, timeout):
            if _fingerprint(certificate) in self._pins:
                context.load_verify_locations(cadata=certificate)
        return context


def _connect(context: ssl.SSLContext, host: str, port: int, timeout: float) -> ssl.SSLSocket:
    with socket.create_connection((host, port), timeout) as plain:
        return context.wrap_socket(plain, server_hostname=host)


def _chain(context: ssl.SSLContext, host: str, port: int, timeout: float) -> list[bytes]:
    """Return the certificates that a server presents. No request is sent on this connection."""
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    stream: Any
    with _connect(context, host, port, timeout) as stream:
        if sys.version_info >= (3, 13):
            return list(stream.get_unverified_chain())
        chain = stream._sslobj.get_unverified_chain() or []
        return [ssl.PEM_cert_to_DER_cert(certificate.public_bytes()) for certificate in chain]


def _fingerprint(certificate: bytes) -> str | None:
    """Hash the SubjectPublicKeyInfo, which is the seventh field of an X.509 v3 certificate."""
    try:
        _, signed = _elements(_elements(certificate)[0][1])[0]
        header, key = _elements(signed)[6]
    except (IndexError, ValueError):
        return None
    has_version = signed[0] == 0xA0
    return f"sha256:{hashlib.sha256(header + key).hexdigest()}" if has_version else None


def _elements(der: bytes) -> list[tuple[bytes, bytes]]:
    """Split DER into the header and the content of each element."""
    found = []
    while der:
        start, size = 2, der[1]
        # OpenSSL reads long tags and indefinite lengths, and could then see another key.
        if der[0] & 0x1F == 0x1F or size == 0x80:
            raise ValueError("not DER")
        if size > 0x80:
            start += size - 0x80
            size = int.from_bytes(der[2:start], "big")
        found.append((der[:start], der[start : start + size]))
        der = der[start + size :]
    return found
