# The cluster was made anew under its old name: nodes of the one before it have nobody to hand off to.
pool: {size: 2, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, leaving: true, earlier: true}
    - {name: n2, pod: true, running: true, ready_since_s: 900, earlier: true}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: true}
plan:
  steps:
  - op: DeleteNode
    node: n1
    why: it is leaving
  - op: CreateNode
    why: 2 nodes, 2 are wanted
