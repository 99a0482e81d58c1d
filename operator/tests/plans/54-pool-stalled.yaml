# A drain makes no progress: the node stays, and it is told why.
pool: {size: 2, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n2, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: true, leaving: true, drain: {state: draining, objects_left: 7, stalled: true}}
plan:
  steps:
  - op: DeleteNode
    node: n3
    why: it is leaving
    blocked:
      by: Stalled
      detail: >-
        n3 cannot hand off 7 objects; make room, or set the cluster's
        spec.drain.onStall to Force
