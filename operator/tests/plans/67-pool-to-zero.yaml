# No node is wanted, and the cluster has no other: a drain could never end.
pool: {size: 0, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: true}
    - {name: n2, pod: true, running: true, current: true, leaving: true, drain: {state: draining, objects_left: 7}}
plan:
  steps:
  - op: DeleteNode
    node: n1
    why: no node is wanted, and the cluster has no other that could take copies
  - op: DeleteNode
    node: n2
    why: no node is wanted, and the cluster has no other that could take copies
