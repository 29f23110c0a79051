"""Uses kazoo's recipes on request. tests/src/agent.rs describes the arguments and the requests."""

import datetime
import functools
import json
import sys
import threading

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from kazoo.recipe.lock import Lock, Semaphore
from kazoo.retry import ForceRetryError

SERVER, TIMEOUT_MS, LAYOUT, ID = sys.argv[1:]
WITH_CURATOR = LAYOUT == "all"
ITEM = b"job"
LEASE_TIME = datetime.timedelta(minutes=1)

retry = {"max_tries": -1, "max_delay": 1}
zk = KazooClient(SERVER, timeout=int(TIMEOUT_MS) / 1000, connection_retry=retry, command_retry=retry)
held = {}


class InContainer:
    """Makes a lock or a semaphore create its directory again after the servers have deleted it."""

    def _inner_acquire(self, *args, **kwargs):
        try:
            return super()._inner_acquire(*args, **kwargs)
        except NoNodeError:
            self.assured_path = False
            raise ForceRetryError()


def curator_lock(name, *excluded):
    """Returns a function that creates locks whose znodes Curator recognises."""
    names = {"_NODE_NAME": name, "_EXCLUDE_NAMES": list(excluded)}
    return functools.partial(type("CuratorLock", (InContainer, Lock), names), zk)


def hold(lock):
    assert lock.acquire()
    return lock.release


def semaphore(path):
    if not WITH_CURATOR:
        return hold(zk.Semaphore(path, ID))
    permits = type("CuratorSemaphore", (InContainer, Semaphore), {})(zk, f"{path}/leases")
    permits.lock_path = f"{path}/locks"
    return hold(permits)


def lead(path):
    leads, released = threading.Event(), threading.Event()

    def work():
        leads.set()
        released.wait()

    threading.Thread(target=zk.Election(path, ID).run, args=(work,), daemon=True).start()
    leads.wait()
    return released.set


def latch(path):
    return hold(curator_lock("latch-", "latch-")(path)) if WITH_CURATOR else lead(path)


def enter(path, members):
    barrier = zk.DoubleBarrier(path, members)
    barrier.enter()
    return barrier.leave


def join(path):
    party = zk.ShallowParty(path, ID)
    party.join()
    return party.leave


def register(path):
    """kazoo has no service discovery, so Python programs write Curator's JSON themselves."""
    instance = {"name": "web", "id": ID, "address": "10.0.0.1", "port": 80, "serviceType": "DYNAMIC"}
    node = zk.create(f"{path}/web/{ID}", json.dumps(instance).encode(), ephemeral=True, makepath=True)
    return lambda: zk.delete(node)


def count_instances(path):
    try:
        nodes = [zk.get(f"{path}/web/{name}") for name in zk.get_children(f"{path}/web")]
    except NoNodeError:
        return count_instances(path)
    return sum(json.loads(data)["port"] == 80 for data, _ in nodes)


def put_simple(path):
    if WITH_CURATOR:
        zk.create(f"{path}/qn-", ITEM, sequence=True, makepath=True)
    else:
        zk.Queue(path).put(ITEM)


def get_simple(path):
    assert zk.Queue(path).get() == ITEM


def claim(path):
    queue = zk.LockingQueue(path)
    assert queue.get() == ITEM
    return queue.consume


# A function that holds something returns the function that releases it.
TAKE = {
    "mutex": lambda path: hold(zk.Lock(path, ID)),
    "read": lambda path: hold(zk.ReadLock(path)),
    "write": lambda path: hold(zk.WriteLock(path)),
    "semaphore": semaphore,
    "semaphore-of-12": lambda path: hold(zk.Semaphore(path, ID, max_leases=12)),
    "latch": latch,
    "selector": lead,
    "barrier": lambda path: zk.Barrier(path).wait(),
    "set-barrier": lambda path: zk.Barrier(path).create(),
    "double": lambda path: enter(path, 3 if WITH_CURATOR else 2),
    "double-alone": lambda path: enter(path, 1),
    "member": join,
    "instance": register,
    "counter": lambda path: zk.Counter(path, support_curator=True) + 1,
    "put-simple": put_simple,
    "simple": get_simple,
    "put": lambda path: zk.LockingQueue(path).put(ITEM),
    "put-priority": lambda path: zk.LockingQueue(path).put(ITEM, 5),
    "claim": claim,
    "lease": lambda path: zk.NonBlockingLease(path, LEASE_TIME, ID),
    "multi-lease": lambda path: zk.MultiNonBlockingLease(2, path, LEASE_TIME, ID),
    "partition": lambda path: zk.SetPartitioner(path, ["a", "b"], identifier=ID, time_boundary=1).finish,
}
COUNT = {
    "member": lambda path: len(zk.ShallowParty(path)),
    "instance": count_instances,
    "counter": lambda path: zk.Counter(path, support_curator=True).value,
}


def act(number, verb, recipe, path):
    answer = "done"
    try:
        if verb == "take":
            held[recipe, path] = TAKE[recipe](path)
        elif verb == "count":
            answer = zk.retry(COUNT[recipe], path)
        else:
            held.pop((recipe, path))()
    except Exception as error:
        answer = f"failed: {error!r}"
    sys.stdout.write(f"{number} {answer}\n")
    sys.stdout.flush()


def main():
    zk.start()
    if WITH_CURATOR:
        # Elections and semaphores also create their locks through zk.Lock.
        zk.Lock = curator_lock("lock-", "lock-")
        zk.ReadLock = curator_lock("__READ__", "__WRIT__")
        zk.WriteLock = curator_lock("__WRIT__", "__WRIT__", "__READ__")
    for line in sys.stdin:
        threading.Thread(target=act, args=line.split(), daemon=True).start()


main()
