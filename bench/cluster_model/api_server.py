"""A Kubernetes API server that lists, also in pages, and watches. It has no selectors and no authentication."""

import bisect
import contextlib
import itertools
import json
import re
import threading
import time
import urllib.parse
from collections import defaultdict
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from launcher import Json

from .objects import KINDS, api_version

ROUTE = re.compile(r"/(?:api|apis/monitoring\.coreos\.com)/v1(?:/namespaces/(?P<namespace>[^/]+))?/(?P<resource>\w+)")
WATCH_TIMEOUT_S = 600


@dataclass
class Collection:
    """The encoded objects of one kind, in one namespace or in all, and their events with resource versions."""

    objects: dict[str, bytes] = field(default_factory=dict)
    events: list[tuple[int, bytes]] = field(default_factory=list)
    version: int = 1
    changed: threading.Condition = field(default_factory=threading.Condition)

    def events_after(self, version: int, timeout_s: float) -> list[tuple[int, bytes]]:
        with self.changed:
            self.changed.wait_for(lambda: self.events and self.version > version, timeout_s)
            return self.events[bisect.bisect_right(self.events, version, key=lambda event: event[0]) :]


class ApiServer(ThreadingHTTPServer):
    request_queue_size = 1024

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.collections: defaultdict[tuple[str, str], Collection] = defaultdict(Collection)
        self.numbers = itertools.count(2)
        # The resource version and the remaining objects of each unfinished list, by its continue token.
        self.continuations: dict[str, tuple[int, list[bytes]]] = {}

    def publish(self, event_type: str, item: Json) -> None:
        metadata, version = item["metadata"], next(self.numbers)
        metadata["resourceVersion"] = str(version)
        encoded = json.dumps(item).encode()
        event = (version, b'{"type":"%s","object":%s}\n' % (event_type.encode(), encoded))
        for namespace in {"", metadata.get("namespace", "")}:
            collection = self.collections[item["kind"], namespace]
            with collection.changed:
                collection.objects[metadata["uid"]] = encoded
                if event_type == "DELETED":
                    del collection.objects[metadata["uid"]]
                collection.events.append(event)
                collection.version = version
                collection.changed.notify_all()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: ApiServer

    def log_message(self, *_: object) -> None:
        pass

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        query, route = dict(urllib.parse.parse_qsl(url.query)), ROUTE.fullmatch(url.path)
        if not route or route["resource"] not in KINDS:
            return self.fail(404, "the server could not find the requested resource")
        if "labelSelector" in query or "fieldSelector" in query or "sendInitialEvents" in query:
            return self.fail(400, "selectors and streamed lists are not supported")
        kind = KINDS[route["resource"]]
        collection = self.server.collections[kind, route["namespace"] or ""]
        return self.watch(collection, query) if query.get("watch") in ("true", "1") else self.list_page(kind, collection, query)

    def reply(self, status: int, body: bytes) -> None:
        self.start_reply(status, "Content-Length", str(len(body)))
        self.wfile.write(body)

    def start_reply(self, status: int, header: str, value: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header(header, value)
        self.end_headers()

    def fail(self, status: int, message: str) -> None:
        failure = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": status, "message": message}
        self.reply(status, json.dumps(failure).encode())

    def list_page(self, kind: str, collection: Collection, query: dict[str, str]) -> None:
        if "continue" not in query:
            with collection.changed:
                version, items = collection.version, list(collection.objects.values())
        elif rest := self.server.continuations.pop(query["continue"], None):
            version, items = rest
        else:
            return self.fail(410, "the continue token has expired")
        limit = int(query.get("limit", 0)) or len(items)
        metadata = {"resourceVersion": str(version)}
        if len(items) > limit:
            metadata["continue"] = str(next(self.server.numbers))
            self.server.continuations[metadata["continue"]] = (version, items[limit:])
        head = json.dumps({"apiVersion": api_version(kind), "kind": f"{kind}List", "metadata": metadata}).encode()
        return self.reply(200, b'%s,"items":[%s]}' % (head[:-1], b",".join(items[:limit])))

    def watch(self, collection: Collection, query: dict[str, str]) -> None:
        self.start_reply(200, "Transfer-Encoding", "chunked")
        version = int(query.get("resourceVersion", 0))
        deadline = time.monotonic() + int(query.get("timeoutSeconds", WATCH_TIMEOUT_S))
        while events := collection.events_after(version, deadline - time.monotonic()):
            version, chunk = events[-1][0], b"".join(line for _, line in events)
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
        self.wfile.write(b"0\r\n\r\n")
