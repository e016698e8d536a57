"""The Python client as a client of weir: it follows two collections, and tells of everything that it shows.

One is followed by the client's own SharedInformer. That can't read custom objects, so the other is followed by the loop that the
documentation of Watch.stream asks for. The suite runs this and judges what it says; nothing here knows what is right. One line of
JSON on stdout for each thing shown; an empty line on stdin asks for what is held, and its end ends the program.

    follow.py KUBECONFIG NAMESPACE
"""

import functools
import json
import logging
import sys
import threading

import urllib3
from kubernetes import client, config, watch
from kubernetes.client.exceptions import ApiException
from kubernetes.informer import ADDED, DELETED, ERROR, MODIFIED, SharedInformer

GONE = 410

stdout_lock = threading.Lock()


def write(line):
    with stdout_lock:
        print(json.dumps(line), flush=True)


def tell(kind, what, key="", rv="0", why=""):
    write({"kind": kind, "what": what, "key": key, "rv": rv, "why": why})


def tell_error(kind, error):
    gone = isinstance(error, ApiException) and error.status == GONE
    tell(kind, "expired" if gone else "failed", why=repr(error))


class ConfigMaps:
    """What SharedInformer shows, on its own thread."""

    kind = "configmaps"

    def __init__(self, namespace):
        self.listing = False
        self.informer = SharedInformer(
            self.announced(client.CoreV1Api().list_namespaced_config_map),
            namespace=namespace,
            label_selector="side=left",
        )
        for event in (ADDED, MODIFIED):
            self.informer.add_event_handler(event, functools.partial(self.show, "applied", "listed"))
        self.informer.add_event_handler(DELETED, functools.partial(self.show, "deleted", "dropped"))
        self.informer.add_event_handler(ERROR, functools.partial(tell_error, self.kind))

    def announced(self, list_or_watch):
        """The function as it is, but one can tell lists: the informer shows what it lists like what it watches."""

        @functools.wraps(list_or_watch)
        def call(*args, **kwargs):
            if not kwargs.get("watch"):
                self.listing = True
                tell(self.kind, "listing")
            elif self.listing:
                self.listing = False
                tell(self.kind, "synced")
            return list_or_watch(*args, **kwargs)

        return call

    def show(self, watched, listed, config_map):
        meta = config_map.metadata
        tell(self.kind, listed if self.listing else watched, f"{meta.namespace}/{meta.name}", meta.resource_version)

    def held(self):
        metas = [config_map.metadata for config_map in self.informer.cache.list()]
        return {f"{meta.namespace}/{meta.name}": meta.resource_version for meta in metas}


class Gauges:
    """A loop over Watch.stream. It runs on a thread of its own until the program ends."""

    kind = "gauges"

    def __init__(self, namespace):
        self.lock = threading.Lock()
        self.objects = {}
        self.version = None
        self.list_or_watch = functools.partial(
            client.CustomObjectsApi().list_namespaced_custom_object, "metering.weir.test", "v1", namespace, self.kind
        )

    def follow(self):
        while True:
            watching = watch.Watch()
            try:
                if self.version is None:
                    self.list()
                watching.resource_version = self.version
                for event in watching.stream(
                    self.list_or_watch, resource_version=self.version, allow_watch_bookmarks=True
                ):
                    self.take(event)
            except (ApiException, urllib3.exceptions.HTTPError) as error:
                tell_error(self.kind, error)
                self.version = watching.resource_version or self.version
                if isinstance(error, ApiException) and error.status == GONE:
                    self.version = None

    def list(self):
        tell(self.kind, "listing")
        answer = self.list_or_watch()
        with self.lock:
            self.objects = {key(gauge): rv(gauge) for gauge in answer["items"]}
        for gauge in answer["items"]:
            tell(self.kind, "listed", key(gauge), rv(gauge))
        tell(self.kind, "synced")
        self.version = answer["metadata"]["resourceVersion"]

    def take(self, event):
        gauge = event["object"]
        if event["type"] == "BOOKMARK":
            return
        deleted = event["type"] == "DELETED"
        with self.lock:
            if deleted:
                self.objects.pop(key(gauge), None)
            else:
                self.objects[key(gauge)] = rv(gauge)
        tell(self.kind, "deleted" if deleted else "applied", key(gauge), rv(gauge))

    def held(self):
        with self.lock:
            return dict(self.objects)


def key(gauge):
    return f"{gauge['metadata']['namespace']}/{gauge['metadata']['name']}"


def rv(gauge):
    return gauge["metadata"]["resourceVersion"]


def main(kubeconfig, namespace):
    logging.basicConfig(stream=sys.stderr)
    config.load_kube_config(config_file=kubeconfig)
    config_maps, gauges = ConfigMaps(namespace), Gauges(namespace)
    config_maps.informer.start()
    threading.Thread(target=gauges.follow, daemon=True).start()
    for _ in sys.stdin:
        write({"held": {followed.kind: followed.held() for followed in (config_maps, gauges)}})


if __name__ == "__main__":
    main(*sys.argv[1:])
