# It still has objects that only it has.
pool: {size: 2, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n2, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: true, leaving: true, drain: {state: draining, objects_left: 7, stalled: false}}
plan:
  steps:
  - op: DeleteNode
    node: n3
    why: it is leaving
    blocked:
      by: HandOff
      detail: n3 has 7 objects with no other copy
