"""The twin test's clients that use the official Python library: a watch loop and a writer.

Importing the library takes seconds, so one process runs all clients. It inherits a listening socket, and each
connection to that socket is one client. The test sends a line of JSON with the client's `Settings`, and reads a line
for each report. A client ends with its connection, and the process with its standard input.
"""

import contextlib
import json
import socket
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus
from typing import Any, TypeVar

from kubernetes.client import ApiClient, Configuration, CoreV1Api
from kubernetes.client.exceptions import ApiException
from kubernetes.watch import Watch
from urllib3.exceptions import HTTPError

LISTENER_DESCRIPTOR = 3
# Longer than a trial, so that only a fault ends a watch.
WATCH_SECONDS = 600
# The library reports an error of TLS, such as a connection that closes in the handshake, as status 0.
RETRIED_STATUSES = (0, HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)

Result = TypeVar("Result")


@dataclass
class Settings:
    """The settings of one client. Times are in seconds."""

    role: str
    host: str
    ca: str
    token: str
    agent: str
    namespace: str
    object_name: str
    timeout: float
    pause: float


def now() -> str:
    return datetime.now().astimezone().isoformat()


class Transport(ApiClient):
    """An API client with its own connections, which reports each response to the test."""

    def __init__(self, settings: Settings, test: socket.socket) -> None:
        super().__init__(Configuration(host=settings.host, ca_cert_data=settings.ca, no_proxy="*", retries=False))
        self.set_default_header("Authorization", f"Bearer {settings.token}")
        self.user_agent = settings.agent
        self.settings = settings
        self.test = test
        self.operation_began = now()

    def report(self, kind: str, **fields: object) -> None:
        self.test.sendall(json.dumps({"kind": kind, "began": self.operation_began, **fields}).encode() + b"\n")

    def call_api(self, method: str, url: str, *args: Any, **kwargs: Any) -> Any:
        response = super().call_api(method, url, *args, **kwargs)
        self.report("response", url=url, status=response.status, source=response.getheader("Weir-Answered-By"))
        return response

    def retry(self, request: Callable[[float], Result]) -> Result:
        """Runs one operation, and retries 429 and 503 like a refused connection. `request` gets the time left."""
        self.operation_began = now()
        time_left = self.settings.timeout
        deadline = time.monotonic() + time_left
        while True:
            try:
                return request(time_left)
            except (ApiException, HTTPError) as error:
                time_left = deadline - time.monotonic() - self.settings.pause
                if time_left <= 0 or (isinstance(error, ApiException) and error.status not in RETRIED_STATUSES):
                    raise
            time.sleep(self.settings.pause)


class Writer:
    """Applies a pod template, which no other client reads."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport

    def step(self) -> None:
        self.transport.retry(self.apply)
        self.transport.report("written")

    def apply(self, timeout: float) -> None:
        settings = self.transport.settings
        body = {
            "apiVersion": "v1",
            "kind": "PodTemplate",
            "metadata": {"name": settings.object_name, "annotations": {"stamped": now()}},
            "template": {"spec": {"containers": [{"name": "main", "image": "none"}]}},
        }
        CoreV1Api(self.transport).patch_namespaced_pod_template(
            settings.object_name,
            settings.namespace,
            body,
            field_manager="twin",
            _content_type="application/apply-patch+yaml",
            _request_timeout=timeout,
        )


class Watcher:
    """Lists config maps, watches them, resumes from the last revision, and lists again after a 410."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.version: str | None = None

    def step(self) -> None:
        try:
            if self.version is None:
                self.transport.retry(self.list)
            self.follow(self.transport.retry(self.open_watch))
        except ApiException as error:
            if error.status != HTTPStatus.GONE:
                raise
            self.version = None

    def read(self, **options: Any) -> Any:
        return CoreV1Api(self.transport).list_namespaced_config_map(self.transport.settings.namespace, **options)

    def list(self, timeout: float) -> None:
        listed = self.read(resource_version="0", _request_timeout=timeout)
        self.version = listed.metadata.resource_version
        self.transport.report("list", items=self.transport.sanitize_for_serialization(listed.items))

    def open_watch(self, timeout: float) -> Any:
        response = self.read(
            watch=True,
            resource_version=self.version,
            allow_watch_bookmarks=True,
            timeout_seconds=WATCH_SECONDS,
            _preload_content=False,
            _request_timeout=(timeout, float(WATCH_SECONDS)),
        )
        if response.status != HTTPStatus.OK:
            raise ApiException(status=response.status, body=response.data.decode())
        return response

    def follow(self, response: Any) -> None:
        """Reads an open watch. An error event is a failure, but a broken connection is only the end of the watch."""
        # With `timeout_seconds`, the library leaves the next request to its caller.
        events = Watch("V1ConfigMap").stream(lambda **_: response, timeout_seconds=WATCH_SECONDS)
        try:
            with contextlib.suppress(HTTPError):
                for event in events:
                    self.version = event["raw_object"]["metadata"]["resourceVersion"]
                    if event["type"] != "BOOKMARK":
                        self.transport.report(event["type"], object=event["raw_object"])
        finally:
            # The time for which the watch worked is no part of a failure.
            self.transport.operation_began = now()


def serve(test: socket.socket) -> None:
    """Runs one client, until a report finds that the test has closed the connection."""
    with test, test.makefile() as lines, contextlib.suppress(ConnectionError):
        settings = Settings(**json.loads(lines.readline()))
        transport = Transport(settings, test)
        client = {"watcher": Watcher, "writer": Writer}[settings.role](transport)
        while True:
            try:
                client.step()
            except (ApiException, HTTPError) as error:
                transport.report("failure", error=str(error))
            time.sleep(settings.pause)


def accept(listener: socket.socket) -> None:
    listener.setblocking(True)
    while True:
        test, _ = listener.accept()
        threading.Thread(target=serve, args=(test,), daemon=True).start()


if __name__ == "__main__":
    threading.Thread(target=accept, args=(socket.socket(fileno=LISTENER_DESCRIPTOR),), daemon=True).start()
    sys.stdin.read()
