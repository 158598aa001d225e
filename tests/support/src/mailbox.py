"""An SMTP server on loopback. Prints its port, and saves each mail as Python's parsers read it.

Arguments: a folder, and optionally `starttls` or `tls` with a certificate and its key. With TLS, the
server demands the password `hunter2`, or a token. It issues those on the second port that it prints,
for the client secret `hunter2`. The name of a recipient selects a fault:

| `unknown` | The recipient is refused |
| `later`   | The recipient is deferred once |
| `drop`    | The mail is kept, and the connection closes without a reply |
| `hang`    | The mail is kept, and no reply comes |
"""

import asyncio
import base64
import csv
import email
import email.policy
import io
import json
import ssl
import sys
from html.parser import HTMLParser
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import openpyxl  # type: ignore[import-untyped]
from aiosmtpd.smtp import SMTP, AuthResult  # type: ignore[import-not-found]


class Page(HTMLParser):
    def __init__(self, text: str) -> None:
        super().__init__()
        self.rows: list[list[str]] = []
        self.tags: set[str] = set()
        self.is_in_cell = False
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: Any) -> None:
        self.tags.add(tag)
        if tag == "tr":
            self.rows.append([])
        elif tag in ("td", "th"):
            self.rows[-1].append("")
            self.is_in_cell = True
        elif tag == "br":
            self.handle_data("\n")

    def handle_endtag(self, tag: str) -> None:
        self.is_in_cell = False

    def handle_data(self, data: str) -> None:
        if self.is_in_cell:
            self.rows[-1][-1] += data


def content(name: str, data: bytes) -> Any:
    if name.endswith(".xlsx"):
        sheet = openpyxl.load_workbook(io.BytesIO(data)).active
        return [["FORMULA" if it.data_type == "f" else it.value for it in row] for row in sheet]
    if name.endswith(".csv") and data.startswith(b"\xef\xbb\xbf"):
        return list(csv.reader(io.StringIO(data.decode("utf-8-sig"), newline="")))
    return data.hex()


def parse(envelope: Any) -> dict[str, Any]:
    mail: Any = email.message_from_bytes(envelope.content, policy=email.policy.default)
    page = Page(mail.get_body(("html",)).get_content())
    files = {it.get_filename(): it.get_payload(decode=True) for it in mail.iter_attachments()}
    return {
        "recipients": sorted(envelope.rcpt_tos),
        "headers": {name.lower(): str(value) for name, value in mail.items()},
        "defects": [repr(it) for part in mail.walk() for it in part.defects],
        "text": mail.get_body(("plain",)).get_content(),
        "table": page.rows,
        "tags": sorted(page.tags),
        "files": {name: content(name, data) for name, data in files.items()},
    }


class Handler:
    def __init__(self, folder: Path) -> None:
        self.folder, self.count, self.has_deferred = folder, 0, False

    async def handle_RCPT(self, _: Any, __: Any, envelope: Any, address: str, ___: Any) -> str:
        if address.startswith("unknown@"):
            return "550 no such user"
        if address.startswith("later@") and not self.has_deferred:
            self.has_deferred = True
            return "451 try later"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def auth_XOAUTH2(self, _: Any, arguments: list[str]) -> Any:
        wanted = b"user=etl@example.com\x01auth=Bearer issued\x01\x01"
        return AuthResult(success=base64.b64decode(arguments[1]) == wanted, handled=False)

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        mail = {**parse(envelope), "hello": session.host_name}
        (self.folder / "draft").write_text(json.dumps(mail))
        (self.folder / "draft").rename(self.folder / f"{self.count}.json")
        self.count += 1
        names = [address.split("@")[0] for address in envelope.rcpt_tos]
        if "drop" in names:
            server.transport.abort()
        if "hang" in names:
            await asyncio.Event().wait()
        return "250 queued"


def check_login(*arguments: Any) -> Any:
    return AuthResult(success=arguments[-1].password == b"hunter2", handled=False)


async def issue(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    head = email.message_from_bytes((await reader.readuntil(b"\r\n\r\n")).partition(b"\n")[2])
    form = dict(parse_qsl((await reader.readexactly(int(head["content-length"]))).decode()))
    needed = {"client_credentials": "scope", "refresh_token": "refresh_token"}[form["grant_type"]]
    status, body = 401, '{"error": "invalid_client"}'
    if form["client_secret"] == "hunter2" and needed in form:
        status, body = 200, '{"access_token": "issued"}'
    writer.write(f"HTTP/1.1 {status} X\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
    await writer.drain()


async def main(folder: str, mode: str = "", *identity: str) -> None:
    handler, context = Handler(Path(folder)), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    options: dict[str, Any] = {"hostname": "localhost"}
    if mode:
        context.load_cert_chain(identity[0], identity[1])
        options.update(authenticator=check_login, auth_required=True, auth_require_tls=False)
    if mode == "starttls":
        options.update(tls_context=context, require_starttls=True)
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(handler, **options), "127.0.0.1", 0, ssl=context if mode == "tls" else None
    )
    issuer = await asyncio.start_server(issue, "127.0.0.1", 0, ssl=context)
    print(*(it.sockets[0].getsockname()[1] for it in (server, issuer)), flush=True)
    await server.serve_forever()


asyncio.run(main(*sys.argv[1:]))
