"""Measures how soon a client sees a new release or a moved tag."""

import time

from lab import Trouble, fetch

# After this time, the presets have to validate indexes and tags.
EXPIRY_S = 9.5
# The manual's promise.
SEEN_S_MAX = 10
POLL_S = 0.05


def measure_change(bench, nodes, path, headers, change):
    """Calls `change` right after the first request for `path`, which is the worst moment, and polls all
    nodes until each has the new content."""
    status, before = fetch(nodes[0].edge + path, headers=headers)
    if status != 200:
        raise Trouble(f"{path} is answered with {status}")
    change()
    changed = time.monotonic()
    bench.cost()
    requests = len(bench.log_lines(path))
    for node in nodes:
        while True:
            answers = {other: fetch(other.edge + path, headers=headers) for other in nodes}
            took = time.monotonic() - changed
            if took > SEEN_S_MAX:
                raise Trouble(f"a change of {path} is not seen after {took:.1f} s")
            if answers[node][0] == 200 and answers[node][1] != before:
                break
            time.sleep(POLL_S)
    # A registry gets a `HEAD` and a `GET`. The other node may need one probe of its own.
    polls = len(bench.log_lines(path)) - requests
    if polls > 3:
        raise Trouble(f"polling {path} cost the origin {polls} requests")
    return {"seen_after_s": round(took, 1)}
