# The new one is ready: an old one hands off.
pool: {size: 2, max_surge: 1, min_ready_s: 10}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: false}
    - {name: n2, pod: true, running: true, ready_since_s: 900, current: false}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: true}
plan:
  steps:
  - op: DrainNode
    node: n2
    why: its settings are outdated
