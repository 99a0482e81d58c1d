# It has handed off all: it is deleted.
pool: {size: 2, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n2, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: true, leaving: true, drain: {state: drained, objects_left: 0, stalled: false}}
plan:
  steps:
  - op: DeleteNode
    node: n3
    why: it is leaving
