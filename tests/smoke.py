#!/usr/bin/env python3
"""Compares reads from the mirror of `weir dev` with its simulated apiserver: tests/smoke.py [EMULATOR...] WEIR."""

import gzip
import itertools
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from http.client import HTTPSConnection
from pathlib import Path
from urllib.parse import urlencode

# Enough for a list of 128 KiB, below which weir does not compress.
PODS = 120
EVENTS = 5
TIMEOUT_SECONDS = 600
# Under an emulator, a review can outlast weir's wait of 1 s.
MAX_REPEATS = 8


class Server:
    def __init__(self, address, answered_by, log=None):
        self.address = address
        self.answered_by = answered_by
        self.log = log
        self.repeats = 0

    def open(self, encoding="identity", **query):
        response = self.send(encoding, query)
        while self.is_slow_review(response):
            self.repeats += 1
            assert self.repeats <= MAX_REPEATS, "the reviews stay slow"
            print(f"WEIR_REPEATS={self.repeats} [{query} (no permit SlowReview)]", file=sys.stderr)
            response = self.send(encoding, query)
        answered_by = response.getheader("weir-answered-by", "")
        assert (response.status, answered_by.split(";")[0]) == (200, self.answered_by), (query, response.status, answered_by)
        assert response.getheader("content-encoding", "identity") == encoding, query
        return response

    def is_slow_review(self, response):
        """Closes a response that was passed without a permit, and waits for its cause in the access log."""
        if response.getheader("weir-answered-by") != "passed; no permit":
            return False
        response.close()
        pattern = f'.* audit_id="{re.escape(response.getheader("audit-id"))}"'
        while not (line := re.search(pattern, self.log.read_text())):
            time.sleep(0.1)
        return " cause=SlowReview " in line[0]

    def send(self, encoding, query):
        # Both servers are in our own child, on loopback.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = HTTPSConnection(self.address, context=context)
        headers = {"Authorization": "Bearer admin", "Accept-Encoding": encoding}
        connection.request("GET", "/api/v1/pods?" + urlencode(query), headers=headers)
        return connection.getresponse()

    def pods_at(self, revision):
        return json.load(self.open(**exactly(revision)))["items"]

    def events_after(self, revision):
        with self.open(watch=1, resourceVersion=revision) as watch:
            return [json.loads(line) for line in itertools.islice(watch, EVENTS)]


def exactly(revision):
    return {"resourceVersion": revision, "resourceVersionMatch": "Exact"}


def fnv1a(text):
    value = 0xCBF29CE484222325
    for byte in text.encode():
        value = (value ^ byte) * 0x100000001B3 % 2**64
    return value


def compare(weir, apiserver):
    whole = json.loads(gzip.decompress(weir.open("gzip", resourceVersion=0).read()))
    revision = whole["metadata"]["resourceVersion"]
    pods = apiserver.pods_at(revision)
    assert pods and whole["items"] == pods, "the gzip list differs"
    print(f"gzip list: {len(pods)} pods")

    pages = [json.load(weir.open(limit=25, **exactly(revision)))]
    while token := pages[-1]["metadata"].get("continue"):
        pages.append(json.load(weir.open(limit=25, **{"continue": token})))
    assert len(pages) > 1 and [pod for page in pages for pod in page["items"]] == pods, "the pages differ"
    print(f"pages: {len(pages)}")

    selector = "shardRange(object.metadata.uid,'0x0000000000000000','0x8000000000000000')"
    shard = json.load(weir.open(shardSelector=selector, **exactly(revision)))["items"]
    expected = [pod for pod in pods if fnv1a(pod["metadata"]["uid"]) < 2**63]
    assert 0 < len(shard) < len(pods) and shard == expected, "the shard differs"
    print(f"shard selector: {len(shard)} pods")

    events = weir.events_after(revision)
    assert len(events) == EVENTS and events == apiserver.events_after(revision), "the watch differs"
    print(f"watch: {len(events)} events")


def main():
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(f"no result within {TIMEOUT_SECONDS} s"))
    signal.alarm(TIMEOUT_SECONDS)
    command = sys.argv[1:] + f"dev --listen 127.0.0.1:0 --mirror pods --pods {PODS} --changes 1 --drain 1s --access-log".split()
    with tempfile.TemporaryDirectory() as scratch:
        environment = {**os.environ, "TMPDIR": scratch}
        log = Path(scratch, "log")
        with log.open("w") as stderr, subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=stderr, text=True) as child:
            try:
                ready = re.match(r"ready: https://(.*)", child.stdout.readline())
                assert ready, "weir did not start"
                kubeconfig = next(Path(scratch).glob("weir-dev-*/kubeconfig")).read_text()
                compare(Server(ready[1], "mirror", log), Server(re.search(r"127\.0\.0\.1:\d+", kubeconfig)[0], ""))
                child.terminate()
                assert child.wait() == 0, "weir did not stop cleanly"
            finally:
                child.kill()
                sys.stderr.write(log.read_text())


if __name__ == "__main__":
    main()
