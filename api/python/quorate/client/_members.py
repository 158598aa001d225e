"""The members that a client learns from responses, and uses when its own addresses fail.

An advertised address may lead elsewhere from here, as behind a load balancer or NAT. A member
therefore gets the token only after it has named the same cluster in a request without one.
"""

from __future__ import annotations

import ipaddress
import queue
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse
from urllib.parse import SplitResult

from ._errors import ClientError
from ._settings import Known, parse_url

# How long a request fails before the first search. A load balancer recovers sooner.
SEARCH_AFTER_SECONDS = 0.3
# The duration of a search that finds nothing, and the time until the next.
SEARCH_SECONDS = 2.0
_ASK_EVERY_SECONDS = 0.1

Connect = Callable[[SplitResult, float], HTTPConnection]


class Members:
    """Threads can share an instance, because every change is one assignment."""

    def __init__(self, given: Sequence[SplitResult], saved: Known | None) -> None:
        self._given = given
        self._known = saved
        # The verified member that replaces the given addresses until it fails.
        self.detour: SplitResult | None = None

    def learn(self, response: HTTPResponse) -> None:
        """Learn from the headers of a successful response."""
        cluster, members = map(response.headers.get, ("Quorate-Cluster", "Quorate-Members"))
        if cluster and members:
            self._known = Known(cluster, [address.strip() for address in members.split(",")])

    def candidates(self) -> list[SplitResult]:
        """Return the members that were not given, with the scheme of those that were."""
        scheme, urls = self._given[0].scheme, []
        addresses = self._known.addresses if self._known else []
        for address in addresses if len(addresses) > 1 else []:
            with suppress(ClientError):
                urls.append(parse_url(f"{scheme}://{address}", scheme))
        # Plain HTTP on loopback, such as through a tunnel, does not expose the token to a network.
        if scheme == "http" and all(map(_is_loopback, self._given)):
            urls = list(filter(_is_loopback, urls))
        return [url for url in urls if url not in self._given]

    def search(self, connect: Connect, deadline: float) -> bool:
        """Ask all members at once, and return whether one is now the detour."""
        known, urls = self._known, self.candidates()
        if not known or not urls:
            return False
        end, is_over = min(deadline, time.monotonic() + SEARCH_SECONDS), threading.Event()
        found: queue.Queue[SplitResult] = queue.Queue()

        def ask(url: SplitResult) -> None:
            while not _is_ready(connect, url, known.cluster):
                if is_over.wait(_ASK_EVERY_SECONDS):
                    return
            found.put(url)

        try:
            for url in urls:
                threading.Thread(target=ask, args=(url,), daemon=True).start()
            self.detour = found.get(timeout=max(0, end - time.monotonic()))
        except queue.Empty:
            return False
        finally:
            is_over.set()
        return True


def _is_ready(connect: Connect, url: SplitResult, cluster: str) -> bool:
    with suppress(OSError, HTTPException), closing(connect(url, SEARCH_SECONDS)) as connection:
        connection.request("GET", "/readyz")
        with connection.getresponse() as response:
            return response.status == 200 and response.getheader("Quorate-Cluster") == cluster
    return False


def _is_loopback(url: SplitResult) -> bool:
    try:
        return ipaddress.ip_address(url.hostname or "").is_loopback
    except ValueError:
        return url.hostname == "localhost"
