# Two nodes may be missing, so two drain at a time.
pool: {size: 4, max_unavailable: 2}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900}
    - {name: n2, pod: true, running: true, ready_since_s: 900}
    - {name: n3, pod: true, running: true, ready_since_s: 900}
    - {name: n4, pod: true, running: true, ready_since_s: 900}
plan:
  steps:
  - op: DrainNode
    node: n4
    why: its settings are outdated
  - op: DrainNode
    node: n3
    why: its settings are outdated
