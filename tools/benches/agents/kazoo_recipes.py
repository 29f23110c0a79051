"""Measures one recipe of kazoo.

The arguments are the servers, the session timeout, the recipe, the path, the warm-up time and the measuring time.
All times are in milliseconds. The program prints the name and the value of each result. rust_agent.rs describes the
work of each recipe.
"""

import os
import sys
import threading
import time
import traceback

from kazoo.client import KazooClient
from kazoo.recipe.cache import TreeCache, TreeEvent

servers, timeout, recipe, path, warm_up, duration = sys.argv[1:]
timeout, warm_up, duration = (float(ms) / 1000 for ms in (timeout, warm_up, duration))


def clients(count):
    made = [KazooClient(servers, timeout=timeout, connection_retry={"max_tries": -1}) for _ in range(count)]
    for started in [client.start_async() for client in made]:
        started.wait(60)
    return made


def start(work):
    def run():
        try:
            work()
        except BaseException:
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()


class Count:
    def __init__(self):
        self.value = 0
        self.lock = threading.Lock()

    def add(self):
        with self.lock:
            self.value += 1


def rate(done):
    time.sleep(warm_up)
    before, started = done.value, time.monotonic()
    time.sleep(duration)
    count = done.value - before
    print("per_second", count / (time.monotonic() - started))


def repeat(operations):
    """Repeats each operation in its own thread. Prints the operations per second of all threads together."""
    done = Count()

    def loop(operation):
        while True:
            operation()
            done.add()

    for operation in operations:
        start(lambda operation=operation: loop(operation))
    rate(done)


def print_median(seconds):
    print("p50_ms", sorted(seconds)[len(seconds) // 2] * 1000)


def median(operation):
    """Prints the median duration of an operation."""
    times = []
    warm = time.monotonic() + warm_up
    now = time.monotonic()
    while now < warm + duration:
        operation()
        before, now = now, time.monotonic()
        if before > warm:
            times.append(now - before)
    print_median(times)


def hold(lock):
    def operation():
        lock.acquire()
        lock.release()

    return operation


def increment(counter):
    def operation():
        nonlocal counter
        counter += 1

    return operation


def queue(count):
    taken, free_slots = Count(), threading.Semaphore(100)

    def produce(queue):
        while True:
            free_slots.acquire()
            queue.put(bytes(100))

    def consume(queue):
        while True:
            if queue.get() is None:
                time.sleep(0.001)
            else:
                taken.add()
                free_slots.release()

    for client in clients(count):
        start(lambda queue=client.Queue(path): produce(queue))
    for client in clients(count):
        start(lambda queue=client.Queue(path): consume(queue))
    rate(taken)


def cache():
    (client,) = clients(1)
    filled = threading.Event()
    cache = TreeCache(client, path)
    cache.listen(lambda event: event.event_type == TreeEvent.INITIALIZED and filled.set())
    started = time.monotonic()
    cache.start()
    filled.wait()
    print("ms", (time.monotonic() - started) * 1000)
    with open("/proc/self/status") as status:
        (line,) = (line for line in status if line.startswith("VmRSS:"))
    print("mib", int(line.split()[1]) / 1024)


def barrier():
    members = clients(50)
    times = []
    end = time.monotonic() + warm_up + duration
    while time.monotonic() < end:
        directory = f"{path}/{len(times)}"
        through, left = threading.Barrier(len(members) + 1), threading.Barrier(len(members) + 1)

        def work(client):
            barrier = client.DoubleBarrier(directory, len(members))
            barrier.enter()
            through.wait()
            barrier.leave()
            left.wait()

        for client in members[1:]:
            start(lambda client=client: work(client))
        first = members[0]
        while not first.exists(directory) or len(first.get_children(directory)) < len(members) - 1:
            time.sleep(0.005)
        # The new members must also set their watches.
        time.sleep(0.05)
        started = time.monotonic()
        start(lambda: work(first))
        through.wait()
        times.append(time.monotonic() - started)
        left.wait()
    print_median(times[len(times) // 2 :])


def config():
    (writer,) = clients(1)
    writer.create(path, b"0")
    seen, notified = 0, threading.Semaphore(0)
    followers = clients(200)

    def follow(data, stat):
        if int(data) == seen and seen > 0:
            notified.release()

    for client in followers:
        client.DataWatch(path, follow)

    def operation():
        nonlocal seen
        seen += 1
        writer.set(path, str(seen).encode())
        for _ in followers:
            notified.acquire()

    median(operation)


def lead():
    (client,) = clients(1)

    def work():
        print("leads 1", flush=True)
        threading.Event().wait()

    client.Election(path).run(work)


recipes = {
    "lock": lambda: median(hold(clients(1)[0].Lock(path))),
    "mutex": lambda: repeat([hold(client.Lock(path)) for client in clients(50)]),
    "semaphore": lambda: repeat([hold(client.Semaphore(path, max_leases=5)) for client in clients(50)]),
    "queue-1": lambda: queue(1),
    "queue-16": lambda: queue(16),
    "counter": lambda: repeat([increment(client.Counter(path)) for client in clients(10)]),
    "cache": cache,
    "barrier": barrier,
    "config": config,
    "lead": lead,
}
recipes[recipe]()
sys.stdout.flush()
# End the program although some threads may still wait.
os._exit(0)
