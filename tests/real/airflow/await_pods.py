"""Awaits the start of pods with Airflow's PodManager, as its KubernetesPodOperator does.

usage: await_pods.py NAMESPACE SIDE=KUBECONFIG...

Each line of the input names a pod, which every side then awaits with a connection of its own, as a task would. The output has a
line of JSON for each line that a PodManager logs, for each of its lists of Events, and for its end.
"""

import asyncio
import json
import logging
import os
import sys
import threading
import time

from airflow.providers.cncf.kubernetes.utils.pod_manager import PodManager
from kubernetes import client, config

# The default of the operator's startup_check_interval_seconds.
CHECK_INTERVAL = 5


class Task(logging.Handler):
    def __init__(self, side, kubeconfig, pod):
        super().__init__()
        self.side = side
        self.pod = pod
        self.api = config.new_client_from_config(kubeconfig)
        pool = self.api.rest_client.pool_manager
        self.send = pool.request
        pool.request = self.request

    def report(self, **fields):
        # One write, so that the lines of the threads do not mix.
        os.write(1, (json.dumps({"side": self.side, "pod": self.pod.metadata.name, **fields}) + "\n").encode())

    def emit(self, record):
        self.report(level=record.levelname, log=record.getMessage())

    def request(self, method, url, *args, **options):
        sent = time.monotonic()
        response = self.send(method, url, *args, **options)
        if "/events" in url:
            self.report(list=url, sent=sent, source=response.headers.get("Weir-Answered-By", ""))
        return response

    async def await_start(self):
        logger = logging.getLogger(f"task.{self.side}.{self.pod.metadata.name}")
        logger.setLevel(logging.INFO)
        logger.propagate = False
        logger.addHandler(self)

        class LoggedManager(PodManager):
            log = logger

        manager = LoggedManager(client.CoreV1Api(self.api))
        events = asyncio.create_task(manager.watch_pod_events(self.pod, CHECK_INTERVAL))
        try:
            await manager.await_pod_start(self.pod, check_interval=CHECK_INTERVAL)
        finally:
            events.cancel()
        self.report(started=True)


def main(namespace, *sides):
    os.write(1, b'{"ready": true}\n')
    for line in sys.stdin:
        pod = client.V1Pod(metadata=client.V1ObjectMeta(namespace=namespace, name=line.strip()))
        for side in sides:
            task = Task(*side.split("=", 1), pod)
            threading.Thread(target=asyncio.run, args=(task.await_start(),), daemon=True).start()


if __name__ == "__main__":
    main(*sys.argv[1:])
