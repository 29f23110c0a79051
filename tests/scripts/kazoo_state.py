"""Uses kazoo's queues, counters and parties on the server HOST:PORT.

`write` fills queues and a counter below /kazoo. `read` takes what another process has written below /ours, and prints
it.
"""

import sys

from kazoo.client import KazooClient

WAIT = 30

client = KazooClient(sys.argv[1], timeout=40)
client.start(timeout=WAIT)
if sys.argv[2] == "write":
    queue = client.Queue("/kazoo/queue")
    queue.put(b"second")
    queue.put(b"first", priority=1)
    client.LockingQueue("/kazoo/locking").put_all([b"a", b"b"])
    counter = client.Counter("/kazoo/counter", support_curator=True)
    counter += 7
else:
    queue = client.Queue("/ours/kazoo")
    print("queue", queue.get().decode(), queue.get().decode())
    locking = client.LockingQueue("/ours/locking")
    for _ in range(2):
        print("locking", locking.get(WAIT).decode(), locking.consume())
    print("counter", client.Counter("/ours/count", support_curator=True).value)
client.stop()
