"""What goes on beside a fault, for as long as a block lasts: requests, acts, a line that can be made
bad."""

import contextlib
import threading
import time

from lab import Link, Trouble, fetch, with_key


def many(urls, at_a_time=8):
    """Asks for all of them; the statuses."""
    found, left, lock = [], iter(list(urls)), threading.Lock()

    def work():
        while True:
            with lock:
                url = next(left, None)
            if url is None:
                return
            found.append(fetch(url, 60)[0])
    workers = [threading.Thread(target=work) for _ in range(at_a_time)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    return found


@contextlib.contextmanager
def asking(urls, at_a_time=8):
    """Asks for all of them beside the block, which ends once all have answered, and well."""
    found = []
    worker = threading.Thread(target=lambda: found.extend(many(urls, at_a_time)))
    worker.start()
    try:
        yield worker
    finally:
        worker.join()
    if set(found) != {200}:
        raise Trouble(f"answers were {sorted(set(found))}")


@contextlib.contextmanager
def by_line(stage, member, change=lambda text: text):
    """Others reach a member by a line that can be made bad, for as long as the block lasts."""
    host, port = member.address.rsplit(":", 1)
    link = Link(stage.lab, "127.0.0.2", (host, int(port)))
    member.again(lambda text: with_key("node", 'advertise = "127.0.0.2"')(change(text)))
    yield link
    member.again()
    link.end()


@contextlib.contextmanager
def again_and_again(act, every=0.2):
    """Does something beside, for as long as the block lasts."""
    over = threading.Event()

    def work():
        turn = 0
        while not over.is_set():
            act(turn)
            turn += 1
            over.wait(every)
    worker = threading.Thread(target=work, daemon=True)
    worker.start()
    try:
        yield
    finally:
        over.set()
        worker.join()


def ask_anew(cluster, name, size=20000, query="", every=0.2):
    """Objects that nobody has asked for before."""
    def act(turn):
        node = cluster.nodes[turn % len(cluster.nodes)]
        if node.runs():
            fetch(f"{node.edge}/o/{size}/{name}-{time.monotonic_ns()}{query}", 30)
    return again_and_again(act, every)
