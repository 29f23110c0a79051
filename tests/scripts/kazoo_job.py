"""Adds a job to a job queue with one create.

usage: kazoo_job.py HOST:PORT QUEUE
"""

import json
import sys

from kazoo.client import KazooClient

server, queue = sys.argv[1:]
client = KazooClient(server, timeout=40)
client.start(timeout=30)
job = {"args": {"image": 17}, "trace": {"id": 2**70}}
client.create(f"{queue}/ready/qn-", json.dumps(job).encode(), sequence=True, makepath=True)
client.stop()
