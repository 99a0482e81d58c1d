# One that leaves lost its process a moment ago, and may be back with all that only it has.
pool: {size: 1, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n2, pod: true, unready_since_s: 990, current: true, leaving: true}
plan:
  steps:
  - op: DeleteNode
    node: n2
    why: it is leaving
    blocked:
      by: HandOff
      detail: n2 does not run, and may be back within 60 s
