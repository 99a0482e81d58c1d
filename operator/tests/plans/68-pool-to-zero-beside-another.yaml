# No node is wanted, but another pool can take the last copies.
pool: {size: 0, max_surge: 1}
nodes:
  now_s: 1000
  other_nodes: 2
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: true}
plan:
  steps:
  - op: DrainNode
    node: n1
    why: 1 nodes, 0 are wanted
