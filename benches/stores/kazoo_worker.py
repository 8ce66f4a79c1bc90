"""Takes kazoo locks for benches/stores/zookeeper.rs, and prints how many it got in a second.

The arguments are the hosts, a variant of `Names`, a prefix for the locks' names, the number of
tasks, and the duration in seconds.
"""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from typing import Any


def repeat(lock: Any, hold: float, end: float) -> int:
    """Takes and releases a lock until `end`, and at least once. Returns how often."""
    count = 0
    while count == 0 or time.monotonic() < end:
        with lock:
            if hold:
                time.sleep(hold)
        count += 1
    return count


def main() -> None:
    """Runs one measurement."""
    hosts, names, prefix, tasks, seconds = sys.argv[1:]
    shared = names == "Shared"
    # kazoo is optional, so the type checker must not need it.
    kazoo = import_module("kazoo.client")
    clients = [kazoo.KazooClient(hosts) for _ in range(int(tasks) if shared else 1)]
    locks = [
        clients[task % len(clients)].Lock(f"/kazoo/{prefix}:{0 if shared else task}")
        for task in range(int(tasks))
    ]
    with ThreadPoolExecutor(max_workers=len(locks)) as threads:
        list(threads.map(lambda client: client.start(), clients))
        # A Lock that is used again does not check that its parent node exists.
        list(threads.map(lambda lock: repeat(lock, 0, 0), locks))
        begin = time.monotonic()
        hold, end = 0.001 if shared else 0, begin + float(seconds)
        count = sum(threads.map(lambda lock: repeat(lock, hold, end), locks))
        print(count / (time.monotonic() - begin))
        list(threads.map(lambda client: client.stop(), clients))


if __name__ == "__main__":
    main()
