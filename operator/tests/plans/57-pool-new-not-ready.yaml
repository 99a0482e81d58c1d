# The new one is not ready: nobody leaves.
pool: {size: 2, max_surge: 1, min_ready_s: 10}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: false}
    - {name: n2, pod: true, running: true, ready_since_s: 900, current: false}
    - {name: n3, pod: true, running: false, current: true}
plan:
  steps:
  - op: DrainNode
    node: n2
    why: its settings are outdated
    blocked:
      by: Available
      detail: 1 other nodes are available, 2 are required
